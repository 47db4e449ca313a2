-- roles/may_call_plan: check whether a session can call a cached plan, whichever role and search path it takes later.
--
-- function  text  the name of the cached plan
--
-- That is so if every role may call it, in each schema that has the job tables.
--
-- Returns one boolean, or null if there are no job tables.
-- Locks   nothing.

-- A site may have revoked access to pg_proc, and to_regproc fails in a schema that this role may not use.
SELECT bool_and(
    CASE WHEN has_schema_privilege(pg_class.relnamespace, 'USAGE') THEN has_function_privilege(
        'public', to_regproc(pg_class.relnamespace::regnamespace || '.' || %(function)s::text), 'EXECUTE'
    ) END IS TRUE
) AS may_call_plan
FROM pg_class
WHERE pg_class.relname = 'jobs_active'
