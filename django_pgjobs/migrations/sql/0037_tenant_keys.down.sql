-- Reverses 0037_tenant_keys.

ALTER TABLE cron_schedules DROP COLUMN tenant_key;
