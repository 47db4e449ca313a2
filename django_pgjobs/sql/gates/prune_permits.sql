-- prune_permits: delete up to `limit` permits of finished attempts.
--
-- limit  int  at least 1
--
-- These no longer count toward their limit. They remain if the worker died before deleting them and
-- the limit has not been checked since.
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
