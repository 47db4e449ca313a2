-- find_default: find the DEFAULT partition of one history table.
--
-- table_name  regclass
--
-- Returns its `name` (qualified and quoted, ready for use in a statement); nothing if there is none.
SELECT format('%%I.%%I', pg_namespace.nspname, pg_class.relname) AS name
FROM pg_partitioned_table
JOIN pg_class ON pg_class.oid = pg_partitioned_table.partdefid
JOIN pg_namespace ON pg_namespace.oid = pg_class.relnamespace
WHERE pg_partitioned_table.partrelid = %(table_name)s::regclass
