-- partitions/list_partitions: list the partitions of one history table, with their bounds from the system catalog.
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


-- partitions/find_schema: find the schema of one of our tables.
--
-- table_name  regclass
--
-- Returns `schema_name`.
SELECT pg_namespace.nspname AS schema_name
FROM pg_class
JOIN pg_namespace ON pg_namespace.oid = pg_class.relnamespace
WHERE pg_class.oid = %(table_name)s::regclass


-- partitions/find_default: find the DEFAULT partition of one history table.
--
-- table_name  regclass
--
-- Returns its `name` (qualified and quoted, ready for use in a statement); nothing if there is none.
SELECT format('%%I.%%I', pg_namespace.nspname, pg_class.relname) AS name
FROM pg_partitioned_table
JOIN pg_class ON pg_class.oid = pg_partitioned_table.partdefid
JOIN pg_namespace ON pg_namespace.oid = pg_class.relnamespace
WHERE pg_partitioned_table.partrelid = %(table_name)s::regclass


-- observe/list_publications: find the publications that replicate each history partition separately.
--
-- Logical replication does not create tables, so a new partition would break their subscribers. With
-- publish_via_partition_root, pg_publication_tables has the parent instead.
--
-- Returns `name` of each, quoted.
SELECT DISTINCT quote_ident(published.pubname) AS name
FROM pg_inherits
JOIN pg_class ON pg_class.oid = pg_inherits.inhrelid
JOIN pg_namespace ON pg_namespace.oid = pg_class.relnamespace
JOIN pg_publication_tables AS published
    ON published.schemaname = pg_namespace.nspname
        AND published.tablename = pg_class.relname
WHERE pg_inherits.inhparent IN ('jobs_completed'::regclass, 'job_attempts'::regclass)
ORDER BY name


-- observe/measure_defaults: read the size of the DEFAULT partition of each history table.
--
-- Returns `table_name` and `bytes` (0 if the partition is empty, null if it is missing).
SELECT pg_class.relname::text AS table_name,
    pg_relation_size(nullif(pg_partitioned_table.partdefid, 0)) AS bytes
FROM pg_partitioned_table
JOIN pg_class ON pg_class.oid = pg_partitioned_table.partrelid
WHERE pg_partitioned_table.partrelid IN ('jobs_completed'::regclass, 'job_attempts'::regclass)


-- partitions/list_exposed: list the partitions of one history table that lack its row-level security.
--
-- table_name  regclass
--
-- Returns the quoted `name` of each.
SELECT exposed.name
FROM (@exposed_partitions()) AS exposed
WHERE exposed.parent = %(table_name)s::regclass


-- partitions/name_archive: choose an unused name for a partition that is being detached.
--
-- partition_name  regclass  qualified and quoted
--
-- Returns one row with `name`, without a schema. It has a number if that day has been detached before.
SELECT names.name
FROM pg_class AS partition
CROSS JOIN generate_series(1, 1000) AS numbers (number)
CROSS JOIN LATERAL (
    SELECT concat(substr(partition.relname, 1, 48), '_archived', nullif(numbers.number, 1)) AS name
) AS names
WHERE partition.oid = %(partition_name)s::regclass
    AND NOT EXISTS (
        SELECT FROM pg_class AS other
        WHERE other.relnamespace = partition.relnamespace
            AND other.relname = names.name
    )
ORDER BY numbers.number
LIMIT 1
