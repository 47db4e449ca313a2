-- count_held: how many jobs each breaker holds.
--
-- limit  int  jobs of each breaker are counted no further
--
-- Returns for each breaker `name`, `jobs` (at most `limit`) and `tenants` (whose jobs these are; 0 where
-- tenants are not used).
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
            WHERE jobs_active.held_by = 'breaker ' || breakers.name
            LIMIT %(limit)s::integer
        ) AS first
        GROUP BY first.tenant_id
    ) AS tenant
) AS counted
ORDER BY breakers.name
