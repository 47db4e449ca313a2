-- count_held: count the jobs that each breaker blocks.
--
-- limit  int  count each breaker's jobs up to this number
--
-- Returns `name`, `jobs` and `tenants` (0 if tenants are not used) for each breaker.
-- Index   jobs_active_held_by
SELECT breakers.name,
    counted.jobs,
    counted.tenants
FROM breakers
CROSS JOIN LATERAL (
    SELECT coalesce(sum(tenant.jobs), 0)::integer AS jobs,
        count(nullif(tenant.tenant_id, 0))::integer AS tenants
    FROM (
        SELECT first.tenant_id,
            count(*) AS jobs
        FROM (
            SELECT jobs_active.tenant_id
            FROM jobs_active
            WHERE jobs_active.held_by = @BREAKER_GATE || breakers.name
            LIMIT %(limit)s::integer
        ) AS first
        GROUP BY first.tenant_id
    ) AS tenant
) AS counted
ORDER BY breakers.name
