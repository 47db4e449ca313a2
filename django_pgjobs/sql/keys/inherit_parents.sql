-- inherit_parents: make a new job wait for parents of the jobs that it supersedes.
--
-- id          bigint    inserted in this transaction
-- old_ids     bigint[]
-- parent_ids  bigint[]  which of their parents
--
-- A producer can't read the saved result of a parent that has left the history, so such a parent is
-- copied only if it may still keep the job from running.
--
-- Returns the `gate` at which the job is blocked, if any. The caller checks it after the commit.
-- Locks   only new rows.
-- Index   job_dependencies_pkey, jobs_active_pkey
WITH copied AS (
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status, fingerprint)
    SELECT DISTINCT ON (edge.parent_id) %(id)s::bigint, edge.parent_id, edge.is_batch, edge.wants, edge.status, edge.fingerprint
    FROM job_dependencies AS edge
    WHERE edge.job_id = ANY (%(old_ids)s::bigint[])
        AND edge.parent_id = ANY (%(parent_ids)s::bigint[])
        AND (edge.status IS DISTINCT FROM 'completed' OR edge.wants = 'failure')
    ORDER BY edge.parent_id, edge.job_id DESC
    RETURNING parent_id, is_batch
)
UPDATE jobs_active
SET status = 'blocked',
    held_by = CASE WHEN newest.is_batch THEN @BATCH_GATE ELSE @JOB_GATE END || newest.parent_id,
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM (SELECT copied.parent_id, copied.is_batch FROM copied ORDER BY copied.parent_id DESC LIMIT 1) AS newest
WHERE jobs_active.id = %(id)s::bigint
RETURNING jobs_active.held_by AS gate
