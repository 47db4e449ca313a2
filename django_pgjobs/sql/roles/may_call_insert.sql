-- may_call_insert: check whether the functions for single enqueues exist, and this role may call them.
--
-- Returns one boolean, or null if they don't exist.
-- Locks   nothing.
SELECT has_function_privilege(to_regproc('pgjobs_insert_job'), 'EXECUTE')
    AND has_function_privilege(to_regproc('pgjobs_insert_plain_job'), 'EXECUTE') AS may_call_insert
