-- find_row_locked_jobs: find the jobs whose rows another session has locked.
--
-- ids  bigint[]
--
-- Returns `id` of each. Jobs that no longer exist are left out.
-- Locks   the other rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH free AS MATERIALIZED (
    SELECT job.id
    FROM jobs_active AS job
    WHERE job.id = ANY (%(ids)s::bigint[])
    FOR UPDATE SKIP LOCKED
)
SELECT job.id
FROM jobs_active AS job
WHERE job.id = ANY (%(ids)s::bigint[])
    AND NOT EXISTS (SELECT FROM free WHERE free.id = job.id)
