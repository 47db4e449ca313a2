-- gates/may_override_keys: check whether this role may change the overrides of tenants and keys.
--
-- Returns one boolean, or null before the migration that adds them.
-- Locks   nothing.
SELECT has_table_privilege('pgjobs_limit_overrides', 'DELETE') AS may_override_keys


-- administer/erase_overrides: delete the overrides of the keys that contain a text.
--
-- text  text  as for erase_text
--
-- Only the values of arguments are searched. A match in a limit's name or a tenant's id is not a person's data.
--
-- Returns nothing.
-- Locks   those rows, until commit.
DELETE FROM pgjobs_limit_overrides AS overrides
WHERE @mentions(regexp_replace(overrides.gate COLLATE "default", '^[^/]*/(tenant -?[0-9]+)?', ''))
