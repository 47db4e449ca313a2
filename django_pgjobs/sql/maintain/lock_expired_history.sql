-- lock_expired_history: lock finished jobs that are past the global retention period.
--
-- retention  interval
-- limit      int       at least 1
--
-- Precedes purge_jobs in the same transaction. Used when maintenance is not allowed to drop partitions.
--
-- Returns `id` of each.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.
SELECT job.id
FROM jobs_completed AS job
WHERE job.completed_at < statement_timestamp() - %(retention)s::interval
LIMIT %(limit)s::integer
FOR UPDATE SKIP LOCKED
