-- hold_tenant: set a tenant's cap to 0 for the duration of its move, and save the previous cap.
--
-- tenant_id  bigint
--
-- Idempotent: a second call keeps the cap that the first one saved.
--
-- Returns nothing.
-- Locks   the tenant's row of tenant_config, until commit.
WITH remembered AS (
    INSERT INTO tenant_holds (tenant_id, had_config, max_concurrent_jobs)
    SELECT given.tenant_id,
        config.tenant_id IS NOT NULL,
        config.max_concurrent_jobs
    FROM (SELECT %(tenant_id)s::bigint AS tenant_id) AS given
    LEFT JOIN tenant_config AS config ON config.tenant_id = given.tenant_id
    ON CONFLICT DO NOTHING
)
INSERT INTO tenant_config (tenant_id, max_concurrent_jobs)
VALUES (%(tenant_id)s::bigint, 0)
ON CONFLICT (tenant_id) DO UPDATE
SET max_concurrent_jobs = 0
