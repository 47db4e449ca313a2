-- unblock_stalled: unblock jobs at the given limits, whether or not there is free capacity.
--
-- gates       text[]    'limit NAME' or 'limit NAME/KEY', without duplicates
-- tenant_ids  bigint[]  for each gate, the tenant to start with
-- limit       int       at least 1; the total for all gates
--
-- For limits whose unblocked jobs are not being claimed, and so would leave the line only one at a time.
-- Like unblock_limits, this is a hint: jobs that still have to wait are blocked again, in the same order.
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
SET @unblock(),
    held_cost = NULL,
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
WHERE jobs_active.id = ANY (ARRAY(SELECT picked.id FROM picked))
    AND jobs_active.status = 'blocked'
RETURNING jobs_active.queue_name
