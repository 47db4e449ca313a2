-- Reverses 0054_defaults. Expiries stay cleared, which changes nothing for a site that didn't apply them.

DROP TRIGGER pgjobs_declarations_replaced ON pgjobs_declarations;
ALTER TABLE pgjobs_declarations DROP COLUMN tenant_by;
DROP TABLE pgjobs_form_posts;
DROP TRIGGER tenant_config_edited ON tenant_config;
ALTER TABLE tenant_config DROP COLUMN paused_until, DROP COLUMN cap_after_pause;
DROP TABLE pgjobs_maintenance;
DROP TABLE pgjobs_origin;
