-- list_process_roles: recognize the roles that pgjobs_roles has set up, by a privilege that is typical of each process.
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
