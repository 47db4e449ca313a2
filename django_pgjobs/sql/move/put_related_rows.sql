-- put_related_rows: insert the rows from take_related_rows on another shard, keeping any that exist here.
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
        kept.priority_boost
)
UPDATE tenant_config
SET max_enqueue_per_minute = inherited.max_enqueue_per_minute,
    quota_weight = inherited.quota_weight,
    priority_boost = inherited.priority_boost
FROM inherited
WHERE tenant_config.tenant_id = inherited.tenant_id
