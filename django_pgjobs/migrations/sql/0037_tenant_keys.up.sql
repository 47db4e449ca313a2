-- 0037_tenant_keys: keep the UUID or string of a schedule's tenant, so that its jobs can return it.
--
-- Locks: ACCESS EXCLUSIVE on cron_schedules, for milliseconds.

ALTER TABLE cron_schedules ADD COLUMN tenant_key text;
