-- read_table_sizes: read the sizes of the job tables, with each history partition separately.
--
-- Returns `name` and `pages` for each. These are actual sizes, because statistics may be stale or missing.
SELECT pg_class.relname AS name,
    pg_relation_size(pg_class.oid) / current_setting('block_size')::bigint AS pages
FROM (
    SELECT 'jobs_active'::regclass AS relid
    UNION ALL
    SELECT completed.relid
    FROM pg_partition_tree('jobs_completed') AS completed
    UNION ALL
    SELECT attempts.relid
    FROM pg_partition_tree('job_attempts') AS attempts
) AS tables
JOIN pg_class ON pg_class.oid = tables.relid
