-- reschedule_jobs: give jobs that do not run another time.
--
-- ids           bigint[]
-- scheduled_at  timestamptz  the earliest start; null for the delay from now
-- delay         interval     null for none: at once
--
-- A row that another session locks is skipped: call again for the ids that are missing from the result. A job
-- that waits in line stays there if its time has come. So look at its gate after the commit: unblocking passes
-- over a row while it is locked.
--
-- One that is put off loses its turn in its group: others run before it is due.
--
-- Returns `id` and `tenant_id` of each job found, and `is_rescheduled`: false where it would have expired by then, and stays
-- as it is. `queue_name` where it is pending now, and the `gate` to look at: its line, or else its group.
-- Locks   jobs_active rows, SKIP LOCKED, and the places of those that lose their turn, until commit.
-- Index   jobs_active_pkey, job_places_pkey
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.tenant_id,
        job.status,
        job.held_by,
        job.expires_at <= due.scheduled_at AND job.started_at IS NULL AS is_expired,
        due.scheduled_at,
        due.scheduled_at <= statement_timestamp() AS is_due
    FROM (
        SELECT coalesce(
            %(scheduled_at)s::timestamptz,
            statement_timestamp() + %(delay)s::interval,
            statement_timestamp()
        ) AS scheduled_at
    ) AS due
    CROSS JOIN unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.tenant_id,
            jobs_active.status,
            jobs_active.held_by,
            jobs_active.expires_at,
            jobs_active.started_at
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
            AND jobs_active.status <> 'running'
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
planned AS MATERIALIZED (
    SELECT found.id,
        found.scheduled_at,
        found.held_by,
        CASE
            -- Others have to end first, whatever the time.
            WHEN starts_with(found.held_by, 'job ') OR starts_with(found.held_by, 'batch ') THEN 'blocked'
            WHEN found.is_due AND found.status = 'blocked' THEN 'blocked'
            WHEN found.is_due THEN 'pending'
            WHEN found.status IN ('failed', 'retryable') THEN found.status
            ELSE 'scheduled'
        END::job_status AS status
    FROM found
    WHERE found.is_expired IS NOT TRUE
),
moved AS (
    UPDATE jobs_active
    SET scheduled_at = planned.scheduled_at,
        status = planned.status,
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
        held_by = CASE WHEN planned.status = 'blocked' THEN planned.held_by END
    FROM planned
    WHERE jobs_active.id = planned.id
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
        AND job_places.gate = 'group ' || moved.tenant_id || '/' || moved.group_key
        AND job_places.job_id = moved.id
        AND job_places.place < 0
)
SELECT found.id,
    found.tenant_id,
    moved.id IS NOT NULL AS is_rescheduled,
    CASE WHEN moved.status = 'pending' THEN moved.queue_name END AS queue_name,
    coalesce(moved.held_by, 'group ' || moved.tenant_id || '/' || moved.group_key) AS gate
FROM found
LEFT JOIN moved ON moved.id = found.id
