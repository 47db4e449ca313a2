-- release_resumed_jobs: unblock up to `limit` jobs that are blocked by a pause that has ended.
--
-- limit  int  at least 1
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_lines
WITH picked AS MATERIALIZED (
    SELECT job.ctid
    FROM (@resumed_gates()) AS lines
    CROSS JOIN LATERAL (
        SELECT jobs_active.ctid
        FROM jobs_active
        WHERE jobs_active.held_by = lines.gate
        ORDER BY jobs_active.tenant_id, jobs_active.claim_order, jobs_active.id
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
    LIMIT %(limit)s::integer
)
UPDATE jobs_active
SET @unblock()
WHERE jobs_active.ctid = ANY (ARRAY(SELECT picked.ctid FROM picked))
    AND jobs_active.locked_at IS NULL
RETURNING jobs_active.queue_name
