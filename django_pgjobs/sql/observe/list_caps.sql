-- list_caps: read the concurrency caps of the given tenants, and count their running jobs.
--
-- tenant_ids  bigint[]
--
-- Returns `tenant_id`, `cap`, `running` and `is_held` (for a move between shards) for each tenant with a cap.
-- Index   jobs_active_running
SELECT tenant_config.tenant_id,
    tenant_config.max_concurrent_jobs AS cap,
    (
        SELECT count(*)::integer
        FROM jobs_active
        WHERE jobs_active.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
            AND jobs_active.tenant_id = tenant_config.tenant_id
            AND jobs_active.locked_at IS NOT NULL
    ) AS running,
    EXISTS (SELECT FROM tenant_holds WHERE tenant_holds.tenant_id = tenant_config.tenant_id) AS is_held
FROM tenant_config
WHERE tenant_config.tenant_id = ANY (%(tenant_ids)s::bigint[])
    AND tenant_config.max_concurrent_jobs IS NOT NULL
