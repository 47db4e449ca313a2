-- find_row_locked_jobs: find the jobs whose rows another session has locked.
--
-- ids  bigint[]
--
-- A job whose cancellation was requested also counts if one of its followers is locked: see lock_followers.
--
-- Returns `id` of each. Jobs that no longer exist are left out.
-- Locks   the other rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH needed AS MATERIALIZED (
    SELECT job.id, unnest(job.id || CASE WHEN job.cancel_requested THEN @followers_of(job) END) AS row_id
    FROM jobs_active AS job
    WHERE job.id = ANY (%(ids)s::bigint[])
),
free AS MATERIALIZED (
    SELECT job.id
    FROM jobs_active AS job
    WHERE job.id = ANY (ARRAY(SELECT needed.row_id FROM needed))
    FOR UPDATE SKIP LOCKED
)
SELECT DISTINCT needed.id
FROM needed
WHERE needed.row_id NOT IN (SELECT free.id FROM free)
