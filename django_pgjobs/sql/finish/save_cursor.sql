-- save_cursor: advance a job's cursor, in its handler's transaction.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
-- cursor       jsonb
--
-- There are two fencing checks. The one on the job's row rejects an attempt that has lost the job. The one on the
-- cursor's row covers a statement that waited for the next attempt to commit, as only the locked row is reread.
--
-- Returns `keeps_snapshot` (see hold_job), or no row if the lease is lost or take_cursor was never run.
-- Locks   the row of job_cursors, until commit.
-- Index   jobs_active_pkey, job_cursors_pkey
UPDATE job_cursors
SET cursor = %(cursor)s::jsonb,
    saved_at = CASE WHEN job_cursors.cursor = %(cursor)s::jsonb THEN job_cursors.saved_at ELSE statement_timestamp() END,
    after_step = CASE
        WHEN job_cursors.cursor IS NOT NULL THEN job_cursors.after_step
        ELSE (SELECT max(step.position) FROM pgjobs_steps AS step WHERE step.job_id = %(job_id)s::bigint)
    END
WHERE job_cursors.job_id = %(job_id)s::bigint
    AND job_cursors.fence_token = %(fence_token)s::bigint
    AND EXISTS (
        SELECT FROM jobs_active
        WHERE jobs_active.id = %(job_id)s::bigint
            AND jobs_active.fence_token = %(fence_token)s::bigint
    )
RETURNING @keeps_snapshot() AS keeps_snapshot
