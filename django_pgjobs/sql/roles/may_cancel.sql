-- may_cancel: check whether this role may cancel jobs, which is recorded in the audit log.
--
-- Returns one boolean.
-- Locks   nothing.
SELECT has_table_privilege('admin_audit_log', 'INSERT') AS may_cancel
