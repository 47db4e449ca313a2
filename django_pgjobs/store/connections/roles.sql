-- roles/may_cancel: check whether this role may cancel jobs, which is recorded in the audit log.
--
-- Returns one boolean.
-- Locks   nothing.
SELECT has_table_privilege('admin_audit_log', 'INSERT') AS may_cancel


-- roles/may_call_insert: check whether the functions for single enqueues exist, and this role may call them.
--
-- A test checks the hashes in their names.
--
-- Returns one boolean, or null if they don't exist.
-- Locks   nothing.
SELECT has_function_privilege(to_regproc('pgjobs_insert_job_a0d10323'), 'EXECUTE')
    AND has_function_privilege(to_regproc('pgjobs_insert_plain_job_97109e23'), 'EXECUTE') AS may_call_insert


-- roles/may_read_results: check whether this role may read the results of jobs, which the producer role may not.
--
-- Returns one boolean.
-- Locks   nothing.
SELECT has_column_privilege('jobs_completed', 'result', 'SELECT') AS may_read_results


-- roles/list_readable_meta: list the job tables whose meta this role may read.
--
-- Returns the `name` of each.
-- Locks   nothing.
SELECT tables.name
FROM unnest(ARRAY['jobs_active', 'jobs_completed']) AS tables (name)
WHERE has_column_privilege(tables.name, 'meta', 'SELECT')


-- roles/read_tenant_setting: read the tenant that row-level security lets this transaction see.
--
-- Returns the `tenant` as text, which is empty if none is set.
-- Locks   nothing.
SELECT coalesce(current_setting('app.tenant_id', true), '') AS tenant


-- roles/set_tenant_setting: set the tenant of row-level security until the transaction ends.
--
-- tenant  text
--
-- Returns the `tenant`.
-- Locks   nothing.
SELECT set_config('app.tenant_id', %(tenant)s::text, true) AS tenant


-- roles/list_process_roles: recognize the roles that pgjobs_roles has set up, by a privilege that is typical of each process.
--
-- is_worker  boolean  whether this session's role runs jobs, whatever its privileges are
--
-- Returns the `name` of each role with its `process`, as grants.sql calls it.
-- Locks   nothing.
SELECT role.rolname::text AS name, typical.process
FROM pg_roles AS role
CROSS JOIN LATERAL (
    VALUES
        ('admin', has_table_privilege(role.oid, 'admin_audit_log', 'INSERT')),
        ('worker', has_table_privilege(role.oid, 'job_workers', 'INSERT')),
        (
            'producer',
            has_column_privilege(role.oid, 'enqueue_counts', 'jobs', 'UPDATE')
                AND NOT has_table_privilege(role.oid, 'jobs_active', 'DELETE')
        ),
        (
            'reader',
            has_column_privilege(role.oid, 'database_state', 'read_at', 'SELECT')
                AND NOT has_table_privilege(role.oid, 'database_state', 'SELECT')
        )
) AS typical (process, is_granted)
WHERE typical.is_granted
    AND (role.rolcanlogin OR role.rolname = current_user)
    -- The script grants no write on this table. A role that has one got its privileges elsewhere, as
    -- from a grant on all tables, so they say nothing about its purpose.
    AND NOT has_table_privilege(role.oid, 'maintenance_leader', 'INSERT, UPDATE, DELETE')
UNION
SELECT current_user::text, 'worker'
WHERE %(is_worker)s::boolean
ORDER BY name, process


-- roles/list_missing_privileges: list the objects on which a role lacks a privilege that it needs.
--
-- role        text    its name, or null for the session's role
-- relations   text[]  the table or sequence of each privilege
-- privileges  text[]  each privilege, such as SELECT
-- columns     text[]  the column of each, or an empty string for the whole relation
-- functions   text[]  the functions that it must be able to call
--
-- Returns the `name` of each such object. Objects that don't exist are left out.
-- Locks   nothing.
SELECT needed.relation AS name
FROM unnest(%(relations)s::text[], %(privileges)s::text[], %(columns)s::text[]) AS needed (relation, privilege, field)
JOIN pg_class AS class ON class.oid = to_regclass(needed.relation)
LEFT JOIN pg_attribute AS field ON field.attrelid = class.oid AND field.attname = needed.field::name
WHERE NOT CASE
    WHEN class.relkind = 'S' THEN has_sequence_privilege(coalesce(%(role)s::text, current_user), class.oid, needed.privilege)
    WHEN needed.field = '' THEN has_table_privilege(coalesce(%(role)s::text, current_user), class.oid, needed.privilege)
    ELSE has_column_privilege(coalesce(%(role)s::text, current_user), class.oid, field.attnum, needed.privilege)
END
UNION
SELECT routine.proname || '()'
FROM pg_proc AS routine
JOIN pg_class AS jobs ON jobs.oid = to_regclass('jobs_active') AND jobs.relnamespace = routine.pronamespace
WHERE routine.proname = ANY (%(functions)s::text[])
    AND NOT has_function_privilege(coalesce(%(role)s::text, current_user), routine.oid, 'EXECUTE')
ORDER BY name


-- roles/list_unprotected_tables: list the tables that lack the row-level security that pgjobs_roles gave jobs_active.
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


-- roles/list_policy_roles: list the roles that a policy applies to, on any of some tables.
--
-- policy  text    its name
-- tables  text[]  the names of the tables
--
-- Returns the `name` of each role.
-- Locks   nothing.
SELECT DISTINCT role.rolname::text AS name
FROM unnest(%(tables)s::text[]) AS given (name)
JOIN pg_policy AS policy ON policy.polrelid = to_regclass(given.name) AND policy.polname = %(policy)s::text
JOIN pg_roles AS role ON role.oid = ANY (policy.polroles)
ORDER BY name


-- roles/may_maintain: tell whether this role may run maintenance.
--
-- with_ddl  boolean  whether that includes creating partitions, which only the owner of the tables may
--
-- Returns `may_maintain`.
-- Locks   nothing.
SELECT has_table_privilege(oid, 'UPDATE') AND (NOT %(with_ddl)s::boolean OR pg_has_role(relowner, 'USAGE')) AS may_maintain
FROM pg_class
WHERE oid = to_regclass('maintenance_leader')
