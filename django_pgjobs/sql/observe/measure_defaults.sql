-- measure_defaults: read the size of the DEFAULT partition of each history table.
--
-- Returns `table_name` and `bytes` (0 if the partition is empty, null if it is missing).
SELECT pg_class.relname::text AS table_name,
    pg_relation_size(nullif(pg_partitioned_table.partdefid, 0)) AS bytes
FROM pg_partitioned_table
JOIN pg_class ON pg_class.oid = pg_partitioned_table.partrelid
WHERE pg_partitioned_table.partrelid IN ('jobs_completed'::regclass, 'job_attempts'::regclass)
