-- prune_permits: forget up to `limit` seats of attempts that are over.
--
-- limit  int  at least 1
--
-- Left over are those of limits that nobody has asked since: their worker died before it could
-- sweep them up. They count for nothing.
--
-- Returns `job_id` of each.
-- Locks   job_seats rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH gone AS MATERIALIZED (
    SELECT job_seats.ctid
    FROM job_seats
    WHERE (
            SELECT jobs_active.fence_token
            FROM jobs_active
            WHERE jobs_active.id = job_seats.job_id
        ) IS DISTINCT FROM job_seats.fence_token
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM job_seats
WHERE job_seats.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
RETURNING job_seats.job_id
