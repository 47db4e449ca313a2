-- finish/take_cursor: read a job's cursor, and keep earlier attempts from advancing it.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
-- is_alone     boolean  the caller has no transaction open
--
-- Waits for an earlier attempt that has advanced the cursor but not committed, as its work may still count.
-- A crash may undo this write, because it also ends that attempt's transaction.
--
-- Returns `cursor` (JSON text; null before the first save) and its `key_order`, or no row if the lease is lost.
-- Locks   the row of job_cursors, until commit.
-- Index   jobs_active_pkey, job_cursors_pkey
INSERT INTO job_cursors AS kept (job_id, fence_token)
SELECT jobs_active.id,
    jobs_active.fence_token
FROM jobs_active
WHERE jobs_active.id = %(job_id)s::bigint
    AND jobs_active.fence_token = %(fence_token)s::bigint
    AND @commits_without_waiting_if(%(is_alone)s::boolean)
ON CONFLICT (job_id) DO UPDATE
SET fence_token = excluded.fence_token
WHERE kept.fence_token <= excluded.fence_token
RETURNING kept.cursor::text,
    kept.key_order


-- finish/save_cursor: advance a job's cursor, in its handler's transaction.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
-- cursor       jsonb
-- key_order    text    null if jsonb keeps it
--
-- There are two fencing checks. The one on the job's row rejects an attempt that has lost the job. The one on the
-- cursor's row covers a statement that waited for the next attempt to commit, as only the locked row is reread.
--
-- Returns `keeps_snapshot` (see check_fence), or no row if the lease is lost or take_cursor was never run.
-- Locks   the row of job_cursors, until commit.
-- Index   jobs_active_pkey, job_cursors_pkey
UPDATE job_cursors
SET cursor = %(cursor)s::jsonb,
    key_order = %(key_order)s::text,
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


-- maintain/prune_cursors: delete up to `limit` cursors of jobs that were completed in the last day.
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
