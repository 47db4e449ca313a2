-- take_cursor: read a job's cursor, and keep earlier attempts from advancing it.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
--
-- Waits for an earlier attempt that has advanced the cursor but not committed, as its work may still count.
--
-- Returns `cursor` (JSON text; null before the first save), or no row if the lease is lost.
-- Locks   the row of job_cursors, until commit.
-- Index   jobs_active_pkey, job_cursors_pkey
INSERT INTO job_cursors AS kept (job_id, fence_token)
SELECT jobs_active.id,
    jobs_active.fence_token
FROM jobs_active
WHERE jobs_active.id = %(job_id)s::bigint
    AND jobs_active.fence_token = %(fence_token)s::bigint
ON CONFLICT (job_id) DO UPDATE
SET fence_token = excluded.fence_token
WHERE kept.fence_token <= excluded.fence_token
RETURNING kept.cursor::text
