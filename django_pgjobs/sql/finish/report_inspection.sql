-- report_inspection: store the stack and log of a running job that an operator is inspecting.
--
-- job_id       bigint
-- fence_token  bigint
-- worker_id    text
-- inspection   jsonb   an object, to which the fencing token and the time are added
--
-- No indexed column is written. A locked row is skipped, and reported again at the next check.
--
-- Returns `id` of the job if it was stored.
-- Locks   the row of jobs_active, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET inspection = %(inspection)s::jsonb
    || jsonb_build_object('fence_token', jobs_active.fence_token, 'taken_at', clock_timestamp())
WHERE jobs_active.id = (
        SELECT job.id
        FROM jobs_active AS job
        WHERE job.id = %(job_id)s::bigint
        FOR NO KEY UPDATE SKIP LOCKED
    )
    AND jobs_active.fence_token = %(fence_token)s::bigint
    AND jobs_active.locked_by = %(worker_id)s::text
    AND jobs_active.status = 'running'
RETURNING jobs_active.id
