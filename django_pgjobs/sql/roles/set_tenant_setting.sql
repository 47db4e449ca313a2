-- set_tenant_setting: set the tenant of row-level security until the transaction ends.
--
-- tenant  text
--
-- Returns the `tenant`.
-- Locks   nothing.
SELECT set_config('app.tenant_id', %(tenant)s::text, true) AS tenant
