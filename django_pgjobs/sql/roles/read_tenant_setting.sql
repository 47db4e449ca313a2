-- read_tenant_setting: read the tenant that row-level security lets this transaction see.
--
-- Returns the `tenant` as text, which is empty if none is set.
-- Locks   nothing.
SELECT coalesce(current_setting('app.tenant_id', true), '') AS tenant
