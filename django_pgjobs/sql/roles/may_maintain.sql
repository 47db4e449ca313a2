-- may_maintain: tell whether this role may run maintenance.
--
-- with_ddl  boolean  whether that includes creating partitions, which only the owner of the tables may
--
-- Returns `may_maintain`.
-- Locks   nothing.
SELECT has_table_privilege(oid, 'UPDATE') AND (NOT %(with_ddl)s::boolean OR pg_has_role(relowner, 'USAGE')) AS may_maintain
FROM pg_class
WHERE oid = to_regclass('maintenance_leader')
