-- prune_positions: delete up to `limit` group positions of jobs that have finished or were deleted.
--
-- limit  int  at least 1
--
-- These have no effect. They remain if the job was cancelled, or its worker died before deleting them.
--
-- Returns `job_id` of each.
-- Locks   job_places rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH gone AS MATERIALIZED (
    SELECT job_places.ctid
    FROM job_places
    WHERE (SELECT jobs_active.id FROM jobs_active WHERE jobs_active.id = job_places.job_id) IS NULL
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM job_places
WHERE job_places.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
RETURNING job_places.job_id
