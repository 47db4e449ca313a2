-- prune_cursors: delete up to `limit` cursors of jobs that were completed in the last day.
--
-- limit  int  at least 1
--
-- Cursors of dead and cancelled jobs are kept for a redrive, as long as the job is in the history.
--
-- Returns `job_id` of each.
-- Locks   job_cursors rows, until commit.
-- Index   jobs_completed_pkey, in the partitions of that day
DELETE FROM job_cursors
WHERE job_cursors.job_id = ANY (
        ARRAY(
            SELECT kept.job_id
            FROM job_cursors AS kept
            WHERE (
                    SELECT jobs_completed.status
                    FROM jobs_completed
                    WHERE jobs_completed.id = kept.job_id
                        AND jobs_completed.completed_at > statement_timestamp() - interval '1 day'
                    LIMIT 1
                ) = 'completed'
            LIMIT %(limit)s::integer
        )
    )
RETURNING job_cursors.job_id
