-- may_unblock: check whether this role may finish jobs, which unblocking dependents can require.
--
-- Returns one boolean.
-- Locks   nothing.
SELECT has_table_privilege('jobs_active', 'DELETE') AS may_unblock
