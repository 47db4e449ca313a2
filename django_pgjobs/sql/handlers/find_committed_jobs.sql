-- find_committed_jobs: find up to `limit` running jobs that have a receipt.
--
-- limit  int  at least 1
--
-- Returns `id`, `fence_token` and `locked_by` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running, job_cursors_pkey

-- Without statistics, the planner would charge the receipt's lookup to most of the table, and use JIT.
WITH running AS MATERIALIZED (
    SELECT jobs_active.id, jobs_active.fence_token FROM jobs_active WHERE @is_running(jobs_active)
)
SELECT job.id,
    job.fence_token,
    job.locked_by
FROM running
CROSS JOIN LATERAL (
    SELECT jobs_active.id, jobs_active.fence_token, jobs_active.locked_by
    FROM jobs_active
    WHERE jobs_active.id = running.id
        AND jobs_active.fence_token = running.fence_token
        AND @receipt(running.id) IS NOT NULL
    FOR UPDATE SKIP LOCKED
) AS job
LIMIT %(limit)s::integer
