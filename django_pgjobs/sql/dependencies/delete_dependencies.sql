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
    AND @is_in_partition(jobs_completed)
RETURNING job_dependencies.job_id
