-- may_command: check whether Celery's workers obey this role. See read_bus.
--
-- Returns one boolean.
-- Locks   nothing.
SELECT has_table_privilege('pgjobs_celery_bus', 'SELECT') AS may_command
