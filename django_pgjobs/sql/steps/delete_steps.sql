-- delete_steps: delete the steps, cursors, messages and output of jobs whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Returns nothing.
-- Locks   their rows, until commit.
WITH
gone_@PART AS (DELETE FROM @PART USING jobs_completed AS job WHERE job.id = @PART.job_id AND @is_in_partition(job))
SELECT
