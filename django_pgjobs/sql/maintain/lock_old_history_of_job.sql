-- lock_old_history_of_job: lock finished jobs of one name that are past its retention period.
--
-- job_name   text
-- retention  interval
-- limit      int       at least 1
--
-- Precedes purge_jobs in the same transaction, which without the lock could delete a job that was just
-- redriven. A job is kept while an unfinished job depends on it or its batch, and may read its result.
--
-- Returns `id` of each.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.
SELECT job.id
FROM jobs_completed AS job
-- Written as an index range: without statistics an equality looks selective, and the planner would sort.
WHERE (job.job_name, job.id) >= (%(job_name)s::text, 0)
    AND job.job_name <= %(job_name)s::text
    -- A subquery for the same reason. Newer partitions are pruned at execution time.
    AND job.completed_at < (SELECT statement_timestamp() - %(retention)s::interval)
    AND NOT EXISTS (
        SELECT
        FROM job_dependencies AS edge
        WHERE edge.parent_id IN (job.id, job.batch_id)
            AND (SELECT jobs_active.id FROM jobs_active WHERE jobs_active.id = edge.job_id) IS NOT NULL
        OFFSET 0
    )
ORDER BY job.job_name, job.id
LIMIT %(limit)s::integer
FOR UPDATE SKIP LOCKED
