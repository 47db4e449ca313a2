-- read_schema_owner: where the tables of jobs are, and to whom they belong.
--
-- Returns `schema`, `owner`, whether he `is_superuser`, and `bypasses_policies`: row level security is on, and
-- does not hold for this session; and the `migrations_schema`, which has Django's record of them. No row if there are no tables.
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
