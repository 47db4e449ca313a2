-- may_call_insert: check whether the functions for single enqueues exist, and this role may call them.
--
-- `make plans` writes their names.
--
-- Returns one boolean, or null if they don't exist.
-- Locks   nothing.
SELECT has_function_privilege(to_regproc('pgjobs_insert_job_a0d10323'), 'EXECUTE')
    AND has_function_privilege(to_regproc('pgjobs_insert_plain_job_97109e23'), 'EXECUTE') AS may_call_insert
