-- delete_steps: delete the steps, messages and output of jobs whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Returns nothing.
-- Locks   their rows, until commit.
WITH output AS (
    DELETE FROM pgjobs_output
    USING jobs_completed
    WHERE jobs_completed.id = pgjobs_output.job_id
        AND @is_in_partition(jobs_completed)
),
messages AS (
    DELETE FROM pgjobs_messages
    USING jobs_completed
    WHERE jobs_completed.id = pgjobs_messages.job_id
        AND @is_in_partition(jobs_completed)
)
DELETE FROM pgjobs_steps
USING jobs_completed
WHERE jobs_completed.id = pgjobs_steps.job_id
    AND @is_in_partition(jobs_completed)
