-- release_tenant: undo hold_tenant.
--
-- tenant_id  bigint
--
-- Returns `tenant_id`, or no row if the tenant was not held.
-- Locks   the tenant's row of tenant_config, until commit.
WITH hold AS (
    DELETE FROM tenant_holds
    WHERE tenant_holds.tenant_id = %(tenant_id)s::bigint
    RETURNING tenant_holds.tenant_id,
        tenant_holds.had_config,
        tenant_holds.max_concurrent_jobs
),
restored AS (
    UPDATE tenant_config
    SET max_concurrent_jobs = hold.max_concurrent_jobs
    FROM hold
    WHERE tenant_config.tenant_id = hold.tenant_id
        AND hold.had_config
),
removed AS (
    DELETE FROM tenant_config
    USING hold
    WHERE tenant_config.tenant_id = hold.tenant_id
        AND NOT hold.had_config
)
SELECT hold.tenant_id
FROM hold
