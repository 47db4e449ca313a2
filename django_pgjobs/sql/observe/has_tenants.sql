-- has_tenants: check whether the project uses tenants.
--
-- Returns one boolean.
-- Index   jobs_active_pkey, jobs_completed_tenant
SELECT EXISTS (SELECT FROM tenant_config WHERE tenant_config.tenant_id <> 0)
    OR EXISTS (SELECT FROM cron_schedules WHERE cron_schedules.tenant_id <> 0)
    -- No index has the tenants of all unfinished jobs.
    OR EXISTS (
        SELECT
        FROM (SELECT job.tenant_id FROM jobs_active AS job ORDER BY job.id DESC LIMIT 1000) AS newest
        WHERE newest.tenant_id <> 0
    )
    OR (SELECT min(job.tenant_id) FROM jobs_completed AS job WHERE job.tenant_id <> 0) IS NOT NULL
