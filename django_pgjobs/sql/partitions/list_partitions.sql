-- list_partitions: list the partitions of one history table, with their bounds from the system catalog.
--
-- table_name  text  jobs_completed or job_attempts
--
-- Returns for each attached partition except DEFAULT: `name` (qualified and quoted, ready for
-- use in a statement), `starts_at` and `ends_at` (null for an unbounded side).

-- Bounds name no columns, so pg_get_expr needs no table. Given one, it would open and lock it.
SELECT format('%%I.%%I', namespace.nspname, partition.relname) AS name,
    substring(pg_get_expr(partition.relpartbound, 0) FROM 'FROM [(]''([^'']+)''[)]')::timestamptz AS starts_at,
    substring(pg_get_expr(partition.relpartbound, 0) FROM 'TO [(]''([^'']+)''[)]')::timestamptz AS ends_at
FROM pg_inherits AS inherits
JOIN pg_class AS partition ON partition.oid = inherits.inhrelid
JOIN pg_namespace AS namespace ON namespace.oid = partition.relnamespace
WHERE inherits.inhparent = %(table_name)s::regclass
    AND NOT inherits.inhdetachpending
    AND pg_get_expr(partition.relpartbound, 0) <> 'DEFAULT'
ORDER BY ends_at
