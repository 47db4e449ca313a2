-- administer/cancel_jobs: cancel jobs that are not running, and request the cancellation of running ones.
--
-- ids          bigint[]
-- reasons      text[]    one for each id, like the next two
-- end_reasons  text[]    see EndReason
-- cause_ids    bigint[]
-- error_class  text      null for a manual cancellation
-- unneeded     bigint[]  those of the jobs that were not needed, which is no failure
--
-- Rows that another session has locked are skipped, because a transaction that holds row locks must never
-- wait for more. Call again for the ids that are missing from the result.
--
-- Returns `id`, `tenant_id` and `status` of each job found: cancelled, or running (cancellation requested).
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.status,
        wanted.reason,
        wanted.end_reason,
        wanted.cause_id
    FROM unnest(%(ids)s::bigint[], %(reasons)s::text[], %(end_reasons)s::text[], %(cause_ids)s::bigint[])
        AS wanted (id, reason, end_reason, cause_id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
            AND (%(error_class)s::text IS NOT NULL OR wanted.id = ANY (%(unneeded)s::bigint[]) OR NOT @needs_handover(jobs_active))
        FOR UPDATE SKIP LOCKED
    ) AS job
),
-- A running job becomes cancelled whatever the outcome of its attempt, and is never retried.
requested AS (
    UPDATE jobs_active
    SET cancel_requested = true,
        cancel_reason = found.reason,
        cancel_end_reason = found.end_reason,
        cancel_cause_id = found.cause_id
    FROM found
    WHERE @has_id(jobs_active, found.id)
        AND jobs_active.status = 'running'
    RETURNING jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.status
),
-- All other jobs move to the history immediately.
finished AS (
    DELETE FROM jobs_active
    USING found
    WHERE @has_id(jobs_active, found.id)
        AND jobs_active.status <> 'running'
    RETURNING @kept_columns(jobs_active),
        'cancelled' AS status,
        clock_timestamp() AS finished_at,
        %(error_class)s::text AS error_class,
        found.reason AS error_message,
        CASE WHEN found.id = ANY (%(unneeded)s::bigint[]) THEN @unneeded() END AS fingerprint,
        NULL AS result,
        NULL AS log,
        found.end_reason,
        found.cause_id,
        NULL AS cause_gate
),
buried AS (
    @move_to_history(finished)
    RETURNING id,
        tenant_id,
        status,
        -- A successor that is cancelled as unneeded gets no on_failure hook. It can share the failure of its
        -- predecessor, whose own hook already runs.
        @after_end(
            @has_failed(jobs_completed) AND jobs_completed.end_reason <> @UNNEEDED_END AND NOT @has_running_predecessor(jobs_completed)
        ) AS batch_id
)
SELECT requested.id,
    requested.tenant_id,
    requested.status
FROM requested
UNION ALL
SELECT buried.id,
    buried.tenant_id,
    buried.status
FROM buried


-- administer/keep_cancelled: turn cancellations for an unmet dependency into manual ones.
--
-- ids     bigint[]  other jobs are ignored
-- reason  text
-- since   timestamptz  from read_first_end
--
-- These jobs then no longer come back when a parent is redriven: see find_dependents.
--
-- Returns `id`, `tenant_id`, `status` and `had_ended` (true) of each job changed.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.
-- Index   jobs_completed_pkey, in the partitions since then
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.completed_at
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_completed.id,
            jobs_completed.completed_at
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
            AND jobs_completed.completed_at >= %(since)s::timestamptz
            AND @is_cancelled_by_parents(jobs_completed)
        LIMIT 1
        FOR UPDATE SKIP LOCKED
    ) AS job
)
UPDATE jobs_completed
SET error_class = NULL,
    error_message = %(reason)s::text,
    end_reason = @CANCELLED_END,
    cause_id = NULL
FROM found
WHERE jobs_completed.id = ANY (ARRAY(SELECT found.id FROM found))
    AND jobs_completed.id = found.id
    AND jobs_completed.completed_at = found.completed_at
    AND jobs_completed.completed_at >= %(since)s::timestamptz
RETURNING jobs_completed.id,
    jobs_completed.tenant_id,
    jobs_completed.status,
    true AS had_ended


-- administer/reschedule_jobs: change the scheduled time of jobs that are not running.
--
-- ids           bigint[]
-- scheduled_at  timestamptz  the earliest start; null to use `delay`
-- delay         interval     from now; if both are null, the jobs are due immediately
--
-- Rows that another session has locked are skipped: call again for the ids that are missing from the result.
-- A blocked job that is due stays blocked. The caller must check its gate after the commit, because
-- unblocking skips a row while it is locked.
--
-- A suspended workflow is left out: its wait has its own deadline, and may end earlier.
--
-- A postponed job loses its turn in its group, so that others can run until it is due, unless it has started.
--
-- Returns `id` and `tenant_id` of each job found; `is_rescheduled` (false, and the job is unchanged, if it would
-- have expired by then); `queue_name` if it is now pending; and the `gate` to check (its held_by, or its group).
-- Locks   jobs_active rows, SKIP LOCKED, and the job_places rows of jobs that lose their turn, until commit.
-- Index   jobs_active_pkey, job_places_pkey
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.tenant_id,
        job.status,
        job.held_by,
        job.attempt,
        job.keeps_turn,
        @is_too_late(job, due.scheduled_at) AS is_expired,
        due.scheduled_at,
        due.scheduled_at <= statement_timestamp() AS is_due
    FROM (SELECT @start_time(%(scheduled_at)s::timestamptz, %(delay)s::interval) AS scheduled_at) AS due
    CROSS JOIN unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.tenant_id,
            jobs_active.status,
            jobs_active.held_by,
            jobs_active.attempt,
            jobs_active.group_key IS NOT NULL AND jobs_active.started_at IS NOT NULL AS keeps_turn,
            jobs_active.expires_at,
            jobs_active.meta,
            jobs_active.claims,
            jobs_active.started_at
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
            AND jobs_active.status <> 'running'
            AND NOT @is_waiting(jobs_active)
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
planned AS MATERIALIZED (
    SELECT found.id,
        found.scheduled_at,
        found.held_by,
        CASE
            -- A job waits for its parents regardless of its scheduled time.
            WHEN @is_parent_gate(found.held_by) THEN 'blocked'
            WHEN found.is_due AND found.status = 'blocked' THEN 'blocked'
            WHEN found.is_due THEN 'pending'
            WHEN found.status IN ('failed', 'retryable') THEN found.status
            WHEN found.keeps_turn AND found.attempt > 0 THEN 'failed'
            WHEN found.keeps_turn THEN 'retryable'
            ELSE 'scheduled'
        END::job_status AS status
    FROM found
    WHERE NOT found.is_expired
),
moved AS (
    UPDATE jobs_active
    SET scheduled_at = planned.scheduled_at,
        -- Remove the marks that let a schedule interrupt the job's backoff, because the operator has chosen this time.
        meta = @keeping_time(jobs_active, jobs_active.meta - 'default_backoff' - 'backoff_left'),
        status = planned.status,
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
        held_by = CASE WHEN planned.status = 'blocked' THEN planned.held_by END
    FROM planned
    WHERE @has_id(jobs_active, planned.id)
        AND jobs_active.status <> 'running'
    RETURNING jobs_active.id,
        jobs_active.status,
        jobs_active.queue_name,
        jobs_active.held_by,
        jobs_active.tenant_id,
        jobs_active.group_key
),
passed_over AS (
    UPDATE job_places
    SET place = -job_places.place
    FROM moved
    WHERE moved.status = 'scheduled'
        AND job_places.gate = @group_gate(moved.tenant_id, moved.group_key)
        AND job_places.job_id = moved.id
        AND job_places.place < 0
)
SELECT found.id,
    found.tenant_id,
    moved.id IS NOT NULL AS is_rescheduled,
    CASE WHEN moved.status = 'pending' THEN moved.queue_name END AS queue_name,
    coalesce(moved.held_by, @group_gate(moved.tenant_id, moved.group_key)) AS gate
FROM found
LEFT JOIN moved ON moved.id = found.id


-- administer/prioritize_jobs: change the priority of unfinished jobs.
--
-- ids       bigint[]
-- priority  smallint  higher is claimed earlier
--
-- Rows that another session has locked are skipped: call again for the ids that are missing from the result.
-- For a running job, the new priority applies to its next attempt.
--
-- Returns `id` and `tenant_id` of each job found.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH found AS MATERIALIZED (
    SELECT job.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL @try_lock(wanted.id) AS job
)
UPDATE jobs_active
SET priority = %(priority)s::smallint,
    -- In a kept epoch, claims start at a floor and would miss a job that now sorts before it.
    epoch = CASE
        WHEN jobs_active.status = 'running' THEN jobs_active.epoch
        ELSE (SELECT jobs_epoch.last_value FROM jobs_epoch)
    END
FROM found
WHERE @has_id(jobs_active, found.id)
RETURNING jobs_active.id,
    jobs_active.tenant_id


-- administer/move_jobs: put waiting jobs in another queue.
--
-- ids    bigint[]  jobs that are not running, and whose rows this transaction has locked
-- queue  text
--
-- The jobs keep their status and their time, and age like the other jobs of the new queue.
--
-- Returns nothing.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET queue_name = %(queue)s::text,
    priority_worth = @priority_worth(%(queue)s::text),
    -- In a kept epoch, claims start at a floor, and the new queue has none for these jobs.
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
    AND jobs_active.locked_at IS NULL


-- administer/rename_jobs: give waiting jobs another job name, and the arguments and key that go with it.
--
-- ids               bigint[]  jobs that are not running, and whose rows this transaction has locked
-- payloads          jsonb[]   one per id, as in the next two arrays
-- metas             jsonb[]
-- idempotency_keys  text[]
-- job_name          text
-- payload_version   smallint
-- runs_once         boolean   the new job has max_attempts=1, so the next attempt is the last
--
-- Limits, breakers and pauses belong to the old name, so a job that one of them blocks becomes pending.
-- The worker that claims it checks those of the new name.
--
-- Returns nothing.
-- Locks   waits for a transaction that is enqueueing one of the keys: set lock_timeout.
-- Index   jobs_active_pkey
WITH unreserved AS (@delete_for_jobs(pgjobs_reservations, %(ids)s::bigint[]))
UPDATE jobs_active AS job
SET job_name = %(job_name)s::text,
    payload = given.payload,
    payload_version = %(payload_version)s::smallint,
    max_attempts = CASE WHEN %(runs_once)s::boolean THEN least(job.max_attempts, job.attempt + 1) ELSE job.max_attempts END,
    -- An interrupted job is kept from starting again only if max_attempts = 1. A job that has used attempts can't have
    -- that value yet, so this mark tells the worker to set it.
    meta = CASE
        WHEN %(runs_once)s::boolean AND job.attempt > 0 THEN coalesce(given.meta, '{}') || jsonb_build_object('provisional_attempts', true)
        ELSE given.meta
    END - 'prepaid',
    idempotency_key = given.idempotency_key,
    status = CASE WHEN @gate_prefix(job.held_by) IN (@LIMIT_GATE, @BREAKER_GATE, @PAUSE_GATE) THEN 'pending' ELSE job.status END,
    held_by = CASE WHEN @gate_prefix(job.held_by) NOT IN (@LIMIT_GATE, @BREAKER_GATE, @PAUSE_GATE) THEN job.held_by END,
    held_cost = NULL,
    is_probe = false,
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
FROM unnest(
    %(ids)s::bigint[],
    %(payloads)s::jsonb[],
    %(metas)s::jsonb[],
    %(idempotency_keys)s::text[]
) AS given (id, payload, meta, idempotency_key)
WHERE job.id = given.id
    AND job.id = ANY (%(ids)s::bigint[])
    AND job.locked_at IS NULL


-- administer/expire_leases: expire the leases of an unresponsive worker now, so that the reaper requeues its jobs.
--
-- worker_id     text
-- unresponsive_after  interval  the time without a heartbeat after which a worker is unresponsive
-- interval      interval  the time between heartbeats
-- lease         interval  the lease duration
--
-- A responsive worker keeps its leases. A worker that is just recovering renews them before it records its
-- heartbeat, so leases that look freshly renewed are kept too. A longer one is of a worker with other settings.
-- If the worker is in fact alive, its handlers continue until it learns that the leases are lost, and the fencing check
-- rejects their outcomes.
--
-- Returns `id` of each job.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running, job_workers_pkey
UPDATE jobs_active
SET lease_expires = statement_timestamp()
WHERE jobs_active.id = ANY (
        ARRAY(
            SELECT job.id
            FROM jobs_active AS job
            WHERE @is_running(job)
                AND job.locked_by = %(worker_id)s::text
                AND job.lease_expires >= statement_timestamp()
                AND job.lease_expires - statement_timestamp()
                    NOT BETWEEN %(lease)s::interval - %(interval)s::interval AND %(lease)s::interval
                AND NOT EXISTS (
                    SELECT FROM job_workers
                    WHERE job_workers.worker_id = %(worker_id)s::text
                        AND job_workers.heartbeat_at > statement_timestamp() - %(unresponsive_after)s::interval
                )
            FOR NO KEY UPDATE SKIP LOCKED
        )
    )
    AND jobs_active.locked_by = %(worker_id)s::text
    AND jobs_active.status = 'running'
RETURNING jobs_active.id


-- administer/list_bulk_actions: list the unfinished bulk actions.
--
-- Returns `id` of each, the oldest first.
-- Index   bulk_acts_unfinished
SELECT bulk_acts.id
FROM bulk_acts
WHERE bulk_acts.ended_at IS NULL
ORDER BY bulk_acts.id


-- administer/limit_lock_wait: set how long the statements of this transaction wait for locks.
--
-- timeout  text  as for lock_timeout; 0 for no limit
--
-- Returns one row: `previous` and `current`, the setting before and after.
SELECT current_setting('lock_timeout') AS previous,
    set_config('lock_timeout', %(timeout)s::text, true) AS current


-- administer/find_unfinished_jobs: search one batch of unfinished jobs for those that match a filter.
--
-- after_id      bigint       examine ids above this one
-- until_id      bigint       and up to this one
-- limit         int          the maximum number of rows to examine
-- stored_names  text[]       null: any
-- queue         text         null: any
-- tenants       bigint[]     null: any
-- batch_id      bigint       null: any
-- status        job_status   null: any
-- since         timestamptz  enqueued at or after; null: at any time
-- until         timestamptz  enqueued before; null: at any time
-- wait          text         the name of a wait that the job is suspended at; null: any job
--
-- This table has no indexes for these filters, because each would slow down every enqueue. So the search
-- pages through the primary key (keyset pagination).
--
-- Returns one row: the matching `ids` (ascending), their `tenants`, how many are `running`,
-- `last_id` (the last one examined, or null) and `examined` (the row count; below `limit` on the last page).
-- Index   jobs_active_pkey
WITH examined AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.job_name,
        jobs_active.queue_name,
        jobs_active.tenant_id,
        jobs_active.batch_id,
        jobs_active.status,
        jobs_active.claims,
        jobs_active.created_at
    FROM jobs_active
    WHERE jobs_active.id > %(after_id)s::bigint
        AND jobs_active.id <= %(until_id)s::bigint
    ORDER BY jobs_active.id
    LIMIT %(limit)s::integer
),
matching AS MATERIALIZED (
    SELECT examined.id,
        examined.tenant_id,
        examined.status
    FROM examined
    WHERE @matches_unfinished_filter(examined)
        AND (
            %(wait)s::text IS NULL
            OR (SELECT true FROM pgjobs_steps AS step WHERE @is_current_wait(step, examined) AND step.name = %(wait)s::text)
        )
)
SELECT ARRAY(SELECT matching.id FROM matching ORDER BY matching.id) AS ids,
    ARRAY(SELECT DISTINCT matching.tenant_id FROM matching) AS tenants,
    (SELECT count(*) FROM matching WHERE matching.status = 'running')::integer AS running,
    max(examined.id) AS last_id,
    count(*)::integer AS examined
FROM examined


-- administer/count_unfinished_jobs: count the unfinished jobs that match a filter, by whatever plan is fastest.
--
-- limit         int          stop counting here
-- samples       int          the number of ids to return
-- stored_names  text[]       null: any
-- queue         text         null: any
-- tenants       bigint[]     null: any
-- batch_id      bigint       null: any
-- status        job_status   null: any
-- since         timestamptz  enqueued at or after; null: at any time
-- until         timestamptz  enqueued before; null: at any time
--
-- If no index fits, this scans the whole table. That is several times faster than paging through it with
-- find_unfinished_jobs, but unbounded, so run it under a statement timeout.
--
-- Returns one row: `jobs`, `tenants` (how many), `running` and `samples` (some ids, descending).
-- Index   jobs_active_claim, jobs_active_waiting, jobs_active_batch or none
WITH found AS (
    SELECT job.id,
        job.tenant_id,
        -- Avoids reading the column if the status is given, so pending jobs need only an index-only scan.
        coalesce(%(status)s::job_status, job.status) = 'running' AS is_running
    FROM jobs_active AS job
    WHERE @matches_unfinished_filter(job)
    LIMIT %(limit)s::integer
),
-- Hash aggregation: count(DISTINCT) and an ordered aggregate would each sort all rows.
by_tenant AS MATERIALIZED (
    SELECT found.tenant_id,
        count(*) AS jobs,
        count(*) FILTER (WHERE found.is_running) AS running,
        (array_agg(found.id))[:%(samples)s::integer] AS samples
    FROM found
    GROUP BY found.tenant_id
)
SELECT coalesce(sum(by_tenant.jobs), 0)::integer AS jobs,
    count(nullif(by_tenant.tenant_id, 0))::integer AS tenants,
    coalesce(sum(by_tenant.running), 0)::integer AS running,
    ARRAY(
        SELECT unnest(by_tenant.samples) AS id FROM by_tenant ORDER BY id DESC LIMIT %(samples)s::integer
    ) AS samples
FROM by_tenant


-- administer/find_unsuccessful_jobs: search one batch of dead or cancelled jobs for those that match a filter.
--
-- after_id      bigint       examine ids above this one
-- until_id      bigint       and up to this one
-- limit         int          the maximum number of rows to examine
-- status        text         dead or cancelled
-- stored_names  text[]       null: any
-- queue         text         null: any
-- tenants       bigint[]     null: any
-- batch_id      bigint       null: any
-- fingerprint   text         of the last error; null: any
-- classes       text[]       of the last error, with '' for a job that has none; null: any
-- own_only      boolean      leave out the webhooks that failed because of a customer's receiver
-- for_redrive   boolean      leave out the jobs of offboarded tenants
-- since         timestamptz  finished at or after; null: at any time
-- until         timestamptz  finished before; null: at any time
--
-- Returns one row: the matching `ids` (ascending), their `tenants`, `running` (0), `last_id` (the last one
-- examined, or null) and `examined` (the row count; below `limit` on the last page).
-- Index   jobs_completed_unsuccessful, in every partition (for one error jobs_completed_fingerprint)

-- One branch per status, of which only one runs. A generic plan for both would prefer the primary key to
-- the index, and read every completed job.
WITH examined AS MATERIALIZED (
    @next_unsuccessful('dead', (%(fingerprint)s::text IS NULL OR jobs_completed.fingerprint = %(fingerprint)s::text))
    UNION ALL
    @next_unsuccessful('cancelled', true)
),
matching AS MATERIALIZED (
    SELECT examined.id,
        examined.tenant_id
    FROM examined
    WHERE @matches_filter(examined)
        AND (%(fingerprint)s::text IS NULL OR examined.fingerprint = %(fingerprint)s::text)
        AND (%(classes)s::text[] IS NULL OR coalesce(examined.error_class, '') = ANY (%(classes)s::text[]))
        AND NOT (%(own_only)s::boolean AND @is_customers_fault(examined))
        AND NOT (%(for_redrive)s::boolean AND @is_offboarded(examined))
)
SELECT ARRAY(SELECT matching.id FROM matching ORDER BY matching.id) AS ids,
    ARRAY(SELECT DISTINCT matching.tenant_id FROM matching) AS tenants,
    0 AS running,
    max(examined.id) AS last_id,
    count(*)::integer AS examined
FROM examined


-- administer/find_chosen_jobs: find jobs by id, whether finished or not.
--
-- ids      bigint[]
-- tenants  bigint[]  only jobs of these tenants; null: any
--
-- Returns one row like find_unfinished_jobs: `ids` (ascending), their `tenants`, how many are `running`,
-- `last_id` (null) and `examined` (0).
-- Index   jobs_active_pkey; jobs_completed_pkey
WITH chosen AS MATERIALIZED (
    SELECT job.id, job.tenant_id, job.status FROM jobs_active AS job WHERE job.id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT job.id, job.tenant_id, job.status FROM @finished_jobs(%(ids)s::bigint[]) AS job
)
SELECT coalesce(array_agg(chosen.id ORDER BY chosen.id), '{}') AS ids,
    coalesce(array_agg(DISTINCT chosen.tenant_id), '{}') AS tenants,
    count(*) FILTER (WHERE chosen.status = 'running')::integer AS running,
    NULL::bigint AS last_id,
    0 AS examined
FROM chosen
WHERE @is_of_tenants(chosen)


-- administer/read_last_id: read the highest job id issued so far.
--
-- Returns `last_id`. No job enqueued before this statement has a higher id.
SELECT jobs_id.last_value AS last_id
FROM jobs_id
