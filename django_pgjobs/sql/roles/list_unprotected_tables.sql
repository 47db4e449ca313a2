-- list_unprotected_tables: list the tables that lack the row-level security that pgjobs_roles gave jobs_active.
--
-- tables  text[]  the names of those that need it
--
-- Returns the `name` of each table where it is off, or where one of the policies is missing.
-- Locks   nothing.
SELECT DISTINCT given.name
FROM unnest(%(tables)s::text[]) AS given (name)
JOIN pg_class AS class ON class.oid = to_regclass(given.name)
JOIN pg_policy AS model ON model.polrelid = to_regclass('jobs_active') AND starts_with(model.polname, 'pgjobs_')
WHERE NOT class.relrowsecurity
    OR NOT EXISTS (SELECT FROM pg_policy AS own WHERE own.polrelid = class.oid AND own.polname = model.polname)
ORDER BY given.name
