-- find_committed_jobs: find up to `limit` running jobs that have a receipt.
--
-- limit  int  at least 1
--
-- Returns `id`, `fence_token` and `locked_by` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running, job_cursors_pkey
SELECT jobs_active.id,
    jobs_active.fence_token,
    jobs_active.locked_by
FROM jobs_active
WHERE @is_running(jobs_active)
    AND @receipt(jobs_active.id) IS NOT NULL
LIMIT %(limit)s::integer
FOR UPDATE SKIP LOCKED
