-- reschedule_jobs: change the scheduled time of jobs that are not running.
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
