-- move/hold_tenant: set a tenant's cap to 0 for the duration of its move, and save the previous cap.
--
-- tenant_id  bigint
--
-- Idempotent: a second call keeps the cap that the first one saved.
--
-- Returns nothing.
-- Locks   the tenant's row of tenant_config, until commit.
WITH remembered AS (
    INSERT INTO tenant_holds (tenant_id, had_config, max_concurrent_jobs)
    SELECT given.tenant_id,
        config.tenant_id IS NOT NULL,
        config.max_concurrent_jobs
    FROM (SELECT %(tenant_id)s::bigint AS tenant_id) AS given
    LEFT JOIN tenant_config AS config ON config.tenant_id = given.tenant_id
    ON CONFLICT DO NOTHING
)
INSERT INTO tenant_config (tenant_id, max_concurrent_jobs)
VALUES (%(tenant_id)s::bigint, 0)
ON CONFLICT (tenant_id) DO UPDATE
SET max_concurrent_jobs = 0


-- move/release_tenant: undo hold_tenant.
--
-- tenant_id  bigint
--
-- Returns `tenant_id`, or no row if the tenant was not held.
-- Locks   the tenant's row of tenant_config, until commit.
WITH hold AS (
    DELETE FROM tenant_holds
    WHERE tenant_holds.tenant_id = %(tenant_id)s::bigint
    RETURNING tenant_holds.tenant_id,
        tenant_holds.had_config,
        tenant_holds.max_concurrent_jobs
),
restored AS (
    UPDATE tenant_config
    SET max_concurrent_jobs = hold.max_concurrent_jobs
    FROM hold
    WHERE tenant_config.tenant_id = hold.tenant_id
        AND hold.had_config
),
removed AS (
    DELETE FROM tenant_config
    USING hold
    WHERE tenant_config.tenant_id = hold.tenant_id
        AND NOT hold.had_config
)
SELECT hold.tenant_id
FROM hold


-- move/list_claimers: list the open transactions that may be claims, because they read caps and write jobs.
--
-- A statement acquires its table locks before it takes its snapshot. So a claim that is not listed sees every cap
-- that has been committed so far. Transactions that send messages are listed too, because they must see a tenant's
-- hold in the same way.
--
-- Returns `virtualtransaction` of each.
SELECT held.virtualtransaction
FROM pg_locks AS held
JOIN pg_database AS here ON here.oid = held.database
WHERE here.datname = current_database()
    AND held.pid IS NOT NULL
GROUP BY held.virtualtransaction
HAVING bool_or(held.relation = 'tenant_config'::regclass)
    AND bool_or(held.relation = 'jobs_active'::regclass AND held.mode = 'RowExclusiveLock')
    OR bool_or(held.relation = 'pgjobs_messages'::regclass AND held.mode = 'RowExclusiveLock')


-- move/lock_jobs_of_tenant: find the jobs that have to move with a tenant, and lock the unfinished ones.
--
-- tenant_id  bigint
-- pinned     text[]  queues that are pinned to a shard, regardless of tenant
--
-- A job moves if it is unfinished, can be redriven, or holds a key for a period. This scans all of
-- jobs_active, because an index for it would slow down every job.
--
-- Returns `id` of each.
-- Locks   jobs_active rows in ascending order, until commit. The caller limits the wait.
WITH unfinished AS MATERIALIZED (
    SELECT job.id
    FROM jobs_active AS job
    WHERE job.tenant_id = %(tenant_id)s::bigint
        AND job.queue_name <> ALL (%(pinned)s::text[])
    ORDER BY job.id
    FOR UPDATE
)
SELECT unfinished.id
FROM unfinished
UNION
SELECT job.id
FROM jobs_completed AS job
WHERE job.tenant_id = %(tenant_id)s::bigint
    AND job.queue_name <> ALL (%(pinned)s::text[])
    AND (
        job.status > 'completed'
        OR job.id IN (SELECT job_keys.job_id FROM job_keys WHERE job_keys.tenant_id = %(tenant_id)s::bigint)
    )


-- move/list_links: list the jobs and batches that must be on the same shard as the given ones.
--
-- ids        bigint[]
-- tenant_id  bigint    the tenant that is moving
-- pinned     text[]    queues that are pinned to a shard, regardless of tenant
--
-- A job is linked to its batch and to its parents, in both directions.
--
-- Returns `id`, `other_id` and `must_stay` (the other is a job that does not move with the tenant).
WITH jobs AS NOT MATERIALIZED (
    SELECT job.id, job.batch_id, job.tenant_id, job.queue_name FROM jobs_active AS job
    UNION ALL
    SELECT job.id, job.batch_id, job.tenant_id, job.queue_name FROM jobs_completed AS job
),
links (id, other_id) AS (
    SELECT jobs.id, jobs.batch_id FROM jobs WHERE jobs.id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT jobs.batch_id, jobs.id FROM jobs WHERE jobs.batch_id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT edge.job_id, edge.parent_id FROM job_dependencies AS edge WHERE edge.job_id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT edge.parent_id, edge.job_id FROM job_dependencies AS edge WHERE edge.parent_id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT pair.id, pair.other_id
    FROM job_batches AS batch
    CROSS JOIN jsonb_array_elements_text(batch.outsiders) AS outsider (id)
    CROSS JOIN LATERAL (VALUES (batch.id, outsider.id::bigint), (outsider.id::bigint, batch.id)) AS pair (id, other_id)
    WHERE batch.outsiders <> '[]'
        AND pair.id = ANY (%(ids)s::bigint[])
)
SELECT links.id,
    links.other_id,
    (
        SELECT jobs.tenant_id <> %(tenant_id)s::bigint OR jobs.queue_name = ANY (%(pinned)s::text[])
        FROM jobs
        WHERE jobs.id = links.other_id
        LIMIT 1
    ) IS TRUE AS must_stay
FROM links
WHERE links.other_id <> links.id


-- move/take_jobs: delete jobs and batches with all rows keyed by their ids, for put_jobs on another shard.
--
-- ids  bigint[]
--
-- Rows are transferred as JSON, because column order depends on the release that created a database.
-- Running jobs are skipped: the caller notices that they remain, and rolls back.
--
-- Returns one row with an array of JSON texts for each table.
-- Locks   the rows, until commit.
WITH active AS (@take_rows(jobs_active, gone.id = ANY (%(ids)s::bigint[]) AND gone.status <> 'running')),
completed AS (@take_rows(jobs_completed, gone.id = ANY (%(ids)s::bigint[]))),
attempts AS (@take_rows(job_attempts, gone.job_id = ANY (%(ids)s::bigint[]))),
cursors AS (@take_rows(job_cursors, gone.job_id = ANY (%(ids)s::bigint[]))),
dependencies AS (@take_rows(job_dependencies, gone.job_id = ANY (%(ids)s::bigint[]))),
outcomes AS (@take_rows(pgjobs_batch_outcomes, gone.batch_id = ANY (%(ids)s::bigint[]))),
batches AS (@take_rows(job_batches, gone.id = ANY (%(ids)s::bigint[])))
SELECT ARRAY(TABLE active) AS active,
    ARRAY(TABLE completed) AS completed,
    ARRAY(TABLE attempts) AS attempts,
    ARRAY(TABLE cursors) AS cursors,
    ARRAY(TABLE dependencies) AS dependencies,
    ARRAY(TABLE outcomes) AS outcomes,
    ARRAY(TABLE batches) AS batches


-- move/put_jobs: insert the rows that take_jobs removed from another shard, with the same ids.
--
-- active        text[]  rows of jobs_active
-- completed     text[]  of jobs_completed
-- attempts      text[]  of job_attempts
-- cursors       text[]  of job_cursors
-- dependencies  text[]  of job_dependencies
-- outcomes      text[]  of pgjobs_batch_outcomes
-- batches       text[]  of job_batches
--
-- Returns `id` of each job that lost its idempotency key because a job on this shard already holds it.
-- Locks   only new rows.
WITH arrived AS MATERIALIZED (
    SELECT job,
        @is_parent_gate(job.held_by) AS has_parents,
        EXISTS (
            SELECT FROM jobs_active AS holder
            WHERE holder.tenant_id = job.tenant_id
                AND holder.job_name = job.job_name
                AND holder.idempotency_key = job.idempotency_key
        ) AS is_twin
    FROM unnest(%(active)s::text[]) AS given, jsonb_populate_record(NULL::jobs_active, given::jsonb) AS job
),
-- A job's parent may have finished just before the move.
noted AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT DISTINCT (job).held_by FROM arrived WHERE arrived.has_parents
),
-- Limits, groups and breakers are checked again when a job is claimed here. Due jobs become pending
-- immediately, because the stager's scan may start after their due time.
active AS (
    INSERT INTO jobs_active (@MOVED, epoch, idempotency_key, held_by, status)
    SELECT (job).@MOVED,
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        CASE WHEN NOT arrived.is_twin THEN (job).idempotency_key END,
        CASE WHEN arrived.has_parents THEN (job).held_by END,
        CASE
            WHEN arrived.has_parents THEN 'blocked'
            WHEN (job).scheduled_at <= statement_timestamp() THEN 'pending'
            WHEN (job).status = 'blocked' THEN 'retryable'
            ELSE (job).status
        END
    FROM arrived
),
completed AS (@put_rows(jobs_completed, %(completed)s::text[])),
attempts AS (@put_rows(job_attempts, %(attempts)s::text[])),
-- Reset the fencing token, because this shard's tokens may be lower than the other shard's.
cursors AS (
    INSERT INTO job_cursors (job_id, fence_token, cursor, after_step, key_order)
    SELECT kept.job_id, 0, kept.cursor, kept.after_step, kept.key_order
    FROM @taken_rows(job_cursors, %(cursors)s::text[])
),
dependencies AS (@put_rows(job_dependencies, %(dependencies)s::text[])),
outcomes AS (@put_rows(pgjobs_batch_outcomes, %(outcomes)s::text[])),
batches AS (@put_rows(job_batches, %(batches)s::text[]))
SELECT (job).id
FROM arrived
WHERE arrived.is_twin


-- move/take_related_rows: delete a moving tenant's group positions, keys, steps and schedules, for put_related_rows.
--
-- tenant_id     bigint
-- ids           bigint[]  all of its jobs that are moving
-- schedule_ids  bigint[]
--
-- Runs after take_jobs. The tenant's cap, weight and quotas are only copied, because some jobs may stay.
-- Steps and messages are taken here, because take_jobs may have waited for a transaction that wrote one.
--
-- Returns one row with an array for each table, like take_jobs.
-- Locks   the rows, until commit.
WITH places AS (@take_rows(job_places, gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
keys AS (@take_rows(job_keys, gone.tenant_id = %(tenant_id)s::bigint AND gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
steps AS (@take_rows(pgjobs_steps, gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
messages AS (@take_rows(pgjobs_messages, gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
output AS (@take_rows(pgjobs_output, gone.job_id IN (SELECT unnest(%(ids)s::bigint[])))),
schedules AS (@take_rows(cron_schedules, gone.id = ANY (%(schedule_ids)s::bigint[]))),
runs AS (@take_rows(cron_runs, gone.schedule_id = ANY (%(schedule_ids)s::bigint[])))
SELECT ARRAY(TABLE places) AS places,
    ARRAY(TABLE keys) AS keys,
    ARRAY(TABLE steps) AS steps,
    ARRAY(TABLE messages) AS messages,
    ARRAY(TABLE output) AS output,
    ARRAY(TABLE schedules) AS schedules,
    ARRAY(TABLE runs) AS runs,
    ARRAY(
        SELECT to_jsonb(quota)::text FROM enqueue_quotas AS quota WHERE quota.tenant_id = %(tenant_id)s::bigint
    ) AS quotas,
    ARRAY(
        SELECT (to_jsonb(config) || jsonb_build_object('max_concurrent_jobs', hold.max_concurrent_jobs))::text
        FROM tenant_config AS config
        JOIN tenant_holds AS hold ON hold.tenant_id = config.tenant_id
        WHERE config.tenant_id = %(tenant_id)s::bigint
            AND hold.had_config
    ) AS configs


-- move/put_related_rows: insert the rows from take_related_rows on another shard, keeping any that exist here.
--
-- places     text[]  rows of job_places
-- keys       text[]  of job_keys
-- steps      text[]  of pgjobs_steps
-- messages   text[]  of pgjobs_messages
-- output     text[]  of pgjobs_output
-- schedules  text[]  of cron_schedules
-- runs       text[]  of cron_runs
-- quotas     text[]  of enqueue_quotas
-- configs    text[]  of tenant_config
--
-- Returns nothing.
-- Locks   the tenant's rows of job_places, cron_schedules and tenant_config, until commit.
WITH moved AS MATERIALIZED (
    SELECT kept.gate, kept.place, kept.job_id
    FROM @taken_rows(job_places, %(places)s::text[])
),
fronts AS MATERIALIZED (
    SELECT moved.gate,
        least(1099511627776, (SELECT min(abs(here.place)) FROM job_places AS here WHERE here.gate = moved.gate)) AS place
    FROM moved
    GROUP BY moved.gate
),
-- A job that has already started here has a negative position, and stays first.
waiting AS (
    DELETE FROM job_places AS here
    WHERE here.gate IN (SELECT fronts.gate FROM fronts)
        AND here.place > 0
    RETURNING here.gate, here.place, here.job_id
),
-- Merge each group's jobs from both shards by enqueue time. The running maximum keeps each shard's order.
lines AS (
    SELECT line.gate, line.place, line.job_id, line.is_here,
        max((SELECT job.created_at FROM jobs_active AS job WHERE job.id = line.job_id AND line.place > 0))
            OVER (PARTITION BY line.gate, line.is_here ORDER BY line.place) AS since
    FROM (
        SELECT moved.gate, moved.place, moved.job_id, false AS is_here FROM moved
        UNION ALL
        SELECT waiting.gate, waiting.place, waiting.job_id, true FROM waiting
    ) AS line
),
-- Use positions below the start of the jobs_place sequence, which also precede those of open transactions.
places AS (
    INSERT INTO job_places (gate, place, job_id)
    SELECT lines.gate,
        sign(lines.place)::bigint * (fronts.place - row_number() OVER last_first),
        lines.job_id
    FROM lines
    JOIN fronts ON fronts.gate = lines.gate
    WINDOW last_first AS (
        PARTITION BY lines.gate ORDER BY lines.since DESC NULLS LAST, lines.is_here DESC, lines.place DESC
    )
),
keys AS (
    @put_rows(job_keys, %(keys)s::text[])
    ON CONFLICT DO NOTHING
),
steps AS (@put_rows(pgjobs_steps, %(steps)s::text[])),
messages AS (@put_rows(pgjobs_messages, %(messages)s::text[])),
output AS (@put_rows(pgjobs_output, %(output)s::text[])),
-- A deploy may already have created the schedule here. It stays paused if either is, and repeats no run.
schedules AS (
    INSERT INTO cron_schedules AS here
    SELECT (kept).*
    FROM @taken_rows(cron_schedules, %(schedules)s::text[])
    ON CONFLICT (name, tenant_id) DO UPDATE
    SET enabled = here.enabled AND excluded.enabled,
        last_slot_at = greatest(here.last_slot_at, excluded.last_slot_at),
        last_job_id = coalesce(here.last_job_id, excluded.last_job_id),
        next_run_at = NULL
    RETURNING here.id
),
-- If a schedule was merged with one that exists here, its moved jobs get the id of that one, so that the runs from both
-- shards wait for each other.
merged AS MATERIALIZED (
    SELECT kept.tenant_id, kept.id AS former_id, here.id
    FROM @taken_rows(cron_schedules, %(schedules)s::text[])
    JOIN cron_schedules AS here ON here.name = kept.name AND here.tenant_id = kept.tenant_id
),
unfinished AS (@follow_merged_schedules(jobs_active)),
finished AS (@follow_merged_schedules(jobs_completed) AND job.status > 'completed'),
runs AS (
    @put_rows(cron_runs, %(runs)s::text[])
    WHERE kept.schedule_id IN (SELECT schedules.id FROM schedules)
),
quotas AS (
    INSERT INTO enqueue_quotas (
        tenant_id, queue_name, below_priority, max_enqueue_per_minute, max_pending_jobs, max_backlog
    )
    SELECT kept.tenant_id, kept.queue_name, kept.below_priority, kept.max_enqueue_per_minute, kept.max_pending_jobs,
        kept.max_backlog
    FROM @taken_rows(enqueue_quotas, %(quotas)s::text[])
    WHERE NOT EXISTS (SELECT FROM enqueue_quotas AS here WHERE here.tenant_id = kept.tenant_id)
),
-- The cap takes effect with release_tenant.
inherited AS (
    UPDATE tenant_holds AS hold
    SET had_config = true,
        max_concurrent_jobs = kept.max_concurrent_jobs
    FROM @taken_rows(tenant_config, %(configs)s::text[])
    WHERE hold.tenant_id = kept.tenant_id
        AND NOT hold.had_config
    RETURNING kept.tenant_id,
        kept.max_enqueue_per_minute,
        kept.quota_weight,
        kept.priority_boost,
        kept.paused_until,
        kept.cap_after_pause
)
UPDATE tenant_config
SET max_enqueue_per_minute = inherited.max_enqueue_per_minute,
    quota_weight = inherited.quota_weight,
    priority_boost = inherited.priority_boost,
    paused_until = inherited.paused_until,
    cap_after_pause = inherited.cap_after_pause
FROM inherited
WHERE tenant_config.tenant_id = inherited.tenant_id


-- move/list_prepared: list the prepared transactions of this database whose names start with a prefix.
--
-- prefix  text
--
-- Returns `gid` of each.
SELECT prepared.gid
FROM pg_prepared_xacts AS prepared
WHERE prepared.database = current_database()
    AND starts_with(prepared.gid, %(prefix)s::text)
