-- forget_dependencies: forget for what those have waited whose history is about to be dropped.
--
-- starts_at  timestamptz  of that history; null for its beginning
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
