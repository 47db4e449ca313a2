-- hold_jobs: have redriven jobs wait for the last of their parents.
--
-- ids  bigint[]  jobs without parents are left alone
--
-- Also where that has ended: resolve_dependents then decides whether the job is wanted, as it did
-- before. So the redrive of a batch's callback cannot run what was rightly not run.
--
-- In the transaction that redrives them, so that no claim has met them.
--
-- Returns `held_by` of each job that waits.
-- Locks   only rows that are new.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id,
        last.gate
    FROM unnest(%(ids)s::bigint[]) AS job (id)
    CROSS JOIN LATERAL (
        SELECT CASE WHEN edge.is_batch THEN 'batch ' ELSE 'job ' END || edge.parent_id AS gate
        FROM job_dependencies AS edge
        WHERE edge.job_id = job.id
        ORDER BY edge.parent_id DESC
        LIMIT 1
    ) AS last
)
UPDATE jobs_active
SET status = 'blocked',
    held_by = held.gate,
    -- Changes nothing: see claim_jobs.
    priority = jobs_active.priority
FROM held
WHERE jobs_active.id = held.id
    AND jobs_active.status = 'pending'
RETURNING jobs_active.held_by
