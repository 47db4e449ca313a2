-- read_schema_owner: read the schema and the owner of the job tables.
--
-- Returns `schema`, `owner`, `is_superuser` (of the owner), `bypasses_policies` (row-level security is on but does
-- not apply to this session) and `migrations_schema` (where django_migrations is), or no row if there are no tables.
-- Locks   nothing.
SELECT namespace.nspname::text AS schema,
    pg_get_userbyid(class.relowner)::text AS owner,
    (SELECT pg_roles.rolsuper FROM pg_roles WHERE pg_roles.oid = class.relowner) AS is_superuser,
    class.relrowsecurity AND NOT row_security_active(class.oid) AS bypasses_policies,
    (
        SELECT pg_namespace.nspname::text
        FROM pg_class
        JOIN pg_namespace ON pg_namespace.oid = pg_class.relnamespace
        WHERE pg_class.oid = to_regclass('django_migrations')
    ) AS migrations_schema
FROM pg_class AS class
JOIN pg_namespace AS namespace ON namespace.oid = class.relnamespace
WHERE class.oid = to_regclass('jobs_active')
