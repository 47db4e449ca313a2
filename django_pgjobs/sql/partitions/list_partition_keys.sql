-- list_partition_keys: list the primary keys of the history partitions; none in an empty database.
--
-- Returns the `schema` and the `partition` of each, and the name of its `index`.
SELECT namespace.nspname::text AS schema,
    partition.relname::text AS partition,
    pg_constraint.conname::text AS index
FROM pg_inherits AS inherits
JOIN pg_class AS partition ON partition.oid = inherits.inhrelid
JOIN pg_namespace AS namespace ON namespace.oid = partition.relnamespace
JOIN pg_constraint ON pg_constraint.conrelid = partition.oid AND pg_constraint.contype = 'p'
WHERE inherits.inhparent IN (to_regclass('jobs_completed'), to_regclass('job_attempts'))
