-- delete_cursors: delete the cursors of jobs whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Returns `job_id` of each.
-- Locks   job_cursors rows, until commit.
DELETE FROM job_cursors
USING jobs_completed
WHERE jobs_completed.id = job_cursors.job_id
    AND @is_in_partition(jobs_completed)
RETURNING job_cursors.job_id
