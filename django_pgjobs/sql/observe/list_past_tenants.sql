-- list_past_tenants: list the tenants that have finished jobs, in ascending order.
--
-- after_tenant  bigint  only tenants with a higher id
-- limit         int     at least 1
--
-- Returns each `tenant_id`, except 0.
-- Index   jobs_completed_tenant, in every partition

-- Loose index scan: from each tenant to the next.
WITH RECURSIVE tenants AS (
    SELECT %(after_tenant)s::bigint AS tenant_id, 0 AS step
    UNION ALL
    SELECT next.tenant_id, tenants.step + 1
    FROM tenants
    CROSS JOIN LATERAL @next_value_if(jobs_completed, tenant_id, tenants.tenant_id, jobs_completed.tenant_id <> 0) AS next
    WHERE tenants.step < %(limit)s::integer
)
SELECT tenants.tenant_id
FROM tenants
WHERE tenants.step > 0
ORDER BY tenants.step
