-- read_schema_owner: where the tables of jobs are, and to whom they belong.
--
-- Returns `schema`, `owner`, whether he `is_superuser`, and `bypasses_policies`: row level security is on, and
-- does not hold for this session. No row if there are no tables.
-- Locks   nothing.
SELECT namespace.nspname::text AS schema,
    pg_get_userbyid(class.relowner)::text AS owner,
    (SELECT pg_roles.rolsuper FROM pg_roles WHERE pg_roles.oid = class.relowner) AS is_superuser,
    class.relrowsecurity AND NOT row_security_active(class.oid) AS bypasses_policies
FROM pg_class AS class
JOIN pg_namespace AS namespace ON namespace.oid = class.relnamespace
WHERE class.oid = to_regclass('jobs_active')
