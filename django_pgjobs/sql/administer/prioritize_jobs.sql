-- prioritize_jobs: change the priority of unfinished jobs.
--
-- ids       bigint[]
-- priority  smallint  higher is claimed earlier
--
-- Rows that another session has locked are skipped: call again for the ids that are missing from the result.
-- For a running job, the new priority applies to its next attempt.
--
-- Returns `id` and `tenant_id` of each job found.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH found AS MATERIALIZED (
    SELECT job.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL @try_lock(wanted.id) AS job
)
UPDATE jobs_active
SET priority = %(priority)s::smallint,
    -- In a kept epoch, claims start at a floor and would miss a job that now sorts before it.
    epoch = CASE
        WHEN jobs_active.status = 'running' THEN jobs_active.epoch
        ELSE (SELECT jobs_epoch.last_value FROM jobs_epoch)
    END
FROM found
WHERE @has_id(jobs_active, found.id)
RETURNING jobs_active.id,
    jobs_active.tenant_id
