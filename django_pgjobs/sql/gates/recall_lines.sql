-- recall_lines: unblock jobs that wait at some limits, whether there is room or not.
--
-- gates       text[]    'limit NAME' or 'limit NAME/KEY', each once
-- tenant_ids  bigint[]  of the same length: with whose jobs to begin
-- limit       int       at least 1, for all lines together
--
-- For lines with jobs that do not use the room for which they are unblocked, and so would leave one at a
-- time. A hint, as unblock_limits: the jobs that belong there step aside again, in their old order.
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_lines
WITH picked AS MATERIALIZED (
    SELECT job.id
    FROM unnest(
        %(gates)s::text[],
        %(tenant_ids)s::bigint[]
    ) AS named (gate, tenant_id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.held_by = named.gate
            AND jobs_active.tenant_id >= named.tenant_id
        ORDER BY jobs_active.tenant_id, jobs_active.claim_order, jobs_active.id
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
    LIMIT %(limit)s::integer
)
UPDATE jobs_active
SET status = 'pending',
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
    held_by = NULL,
    held_cost = NULL,
    -- Changes nothing: see claim_jobs.
    priority = jobs_active.priority
WHERE jobs_active.id = ANY (ARRAY(SELECT picked.id FROM picked))
    AND jobs_active.status = 'blocked'
RETURNING jobs_active.queue_name
