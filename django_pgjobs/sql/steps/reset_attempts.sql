-- reset_attempts: make the running attempt the first one, because it has finished a step.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
--
-- A job that makes progress is not a poison pill either.
--
-- Returns `id`, or no row if the job's row is locked or the lease is lost.
-- Locks   the row of jobs_active, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET attempt = 1,
    losses = 0
WHERE jobs_active.id = (
        SELECT job.id
        FROM jobs_active AS job
        WHERE job.id = %(job_id)s::bigint
            AND job.fence_token = %(fence_token)s::bigint
        FOR NO KEY UPDATE SKIP LOCKED
    )
RETURNING jobs_active.id
