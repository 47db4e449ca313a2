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
WHERE jobs_active.status = 'running'
    AND jobs_active.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
    AND jobs_active.locked_at IS NOT NULL
    AND @receipt(jobs_active.id) IS NOT NULL
LIMIT %(limit)s::integer
FOR UPDATE SKIP LOCKED
