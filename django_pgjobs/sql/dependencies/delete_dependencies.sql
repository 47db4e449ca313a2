-- delete_dependencies: delete the dependencies of jobs whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Returns `job_id` of each dependency.
-- Locks   job_dependencies rows, until commit.
DELETE FROM job_dependencies
USING jobs_completed
WHERE jobs_completed.id = job_dependencies.job_id
    AND jobs_completed.completed_at >= coalesce(%(starts_at)s::timestamptz, '-infinity')
    AND jobs_completed.completed_at < %(ends_at)s::timestamptz
RETURNING job_dependencies.job_id
