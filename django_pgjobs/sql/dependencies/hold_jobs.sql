-- hold_jobs: block redriven jobs on their newest parent.
--
-- ids  bigint[]  jobs without parents are ignored
--
-- This applies even if the parent has finished: resolve_dependents then decides again whether the job
-- should run. So redriving a batch's callback cannot run one whose condition is not met.
--
-- Runs in the transaction that redrives the jobs, so no claim has seen them.
--
-- Returns `held_by` of each blocked job.
-- Locks   only new rows.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id,
        last.gate
    FROM unnest(%(ids)s::bigint[]) AS job (id)
    CROSS JOIN LATERAL (
        SELECT @parent_gate(edge) AS gate
        FROM job_dependencies AS edge
        WHERE edge.job_id = job.id
        ORDER BY edge.parent_id DESC
        LIMIT 1
    ) AS last
)
UPDATE jobs_active
SET status = 'blocked',
    held_by = held.gate,
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM held
WHERE @has_id(jobs_active, held.id)
    AND jobs_active.status IN ('pending', 'scheduled')
RETURNING jobs_active.held_by
