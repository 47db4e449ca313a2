-- lock_expired_history: lock finished jobs that are past the retention of the whole history.
--
-- retention  interval
-- limit      int       at least 1
--
-- For purge_jobs, in the same transaction, while maintenance may not drop partitions.
--
-- Returns `id` of each.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.
SELECT job.id
FROM jobs_completed AS job
WHERE job.completed_at < statement_timestamp() - %(retention)s::interval
LIMIT %(limit)s::integer
FOR UPDATE SKIP LOCKED
