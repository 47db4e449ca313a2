-- request_inspection: ask the worker of a running job to keep storing its stack and log for a while.
--
-- job_id    bigint
-- duration  interval  from now; a longer request that is still in effect is kept
--
-- Returns the server's time as `requested_at`, or no row if the job isn't running or its row is locked.
-- Locks   the row of jobs_active, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET inspect_until = greatest(jobs_active.inspect_until, clock_timestamp() + %(duration)s::interval)
WHERE jobs_active.id = (
        SELECT job.id
        FROM jobs_active AS job
        WHERE job.id = %(job_id)s::bigint
            AND job.status = 'running'
        FOR NO KEY UPDATE SKIP LOCKED
    )
RETURNING clock_timestamp() AS requested_at
