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
    SELECT count(*)::integer AS jobs,
        count(DISTINCT nullif(first.tenant_id, 0))::integer AS tenants
    FROM (
        SELECT jobs_active.tenant_id
        FROM jobs_active
        WHERE jobs_active.held_by = 'breaker ' || breakers.name
        LIMIT %(limit)s::integer
    ) AS first
) AS counted
ORDER BY breakers.name
