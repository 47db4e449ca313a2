-- partitions/list_partitions: list the partitions of one history table, with their bounds from the system catalog.
--
-- table_name  text         jobs_completed or job_attempts
-- ended_by    timestamptz  only those that have ended by then; null for all
--
-- Returns for each attached partition except DEFAULT: `name` (qualified and quoted, ready for
-- use in a statement), `starts_at` and `ends_at` (null for an unbounded side).
SELECT attached.name, attached.starts_at, attached.ends_at
FROM (@partitions_of(%(table_name)s::regclass)) AS attached
WHERE %(ended_by)s::timestamptz IS NULL OR attached.ends_at <= %(ended_by)s::timestamptz
ORDER BY attached.ends_at


-- partitions/list_covered_periods: list the periods for which one history table has partitions.
--
-- table_name  regclass
--
-- Returns `starts_at` and `ends_at` (null for an unbounded side) of each run of adjacent partitions, ascending.
SELECT lower(covered.period) AS starts_at, upper(covered.period) AS ends_at
FROM unnest((
    SELECT range_agg(tstzrange(attached.starts_at, attached.ends_at))
    FROM (@partitions_of(%(table_name)s::regclass)) AS attached
)) AS covered (period)
ORDER BY covered.period


-- partitions/review_id_ranges: delete the id ranges that are past retention, and list the partitions to measure.
--
-- now    timestamptz
-- most   int          the most partitions to return, which are the newest
-- limit  int          the most rows to delete
--
-- Returns `name`, `starts_at` and `ends_at` of past partitions that were not measured within a day of now, ascending.
-- Locks   pgjobs_id_ranges rows, SKIP LOCKED, until commit.
-- Index   pgjobs_id_ranges_pkey
WITH past AS MATERIALIZED (
    SELECT attached.name, attached.starts_at, attached.ends_at
    FROM (@partitions_of('jobs_completed'::regclass)) AS attached
    WHERE attached.starts_at IS NOT NULL
        AND attached.ends_at <= %(now)s::timestamptz
),
oldest AS (
    SELECT coalesce(min(past.starts_at), %(now)s::timestamptz) AS starts_at FROM past
),
pruned AS MATERIALIZED (
    @prune(pgjobs_id_ranges, starts_at < (SELECT oldest.starts_at FROM oldest))
),
due AS (
    SELECT past.name, past.starts_at, past.ends_at
    FROM past
    WHERE NOT EXISTS (
        SELECT FROM pgjobs_id_ranges AS measured
        WHERE measured.starts_at = past.starts_at
            AND measured.part = 0
            AND measured.measured_at - %(now)s::timestamptz BETWEEN interval '-1 day' AND interval '1 day'
    )
    ORDER BY past.starts_at DESC
    LIMIT %(most)s::integer
)
SELECT due.name, due.starts_at, due.ends_at
FROM due
ORDER BY due.starts_at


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
