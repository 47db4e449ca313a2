-- list_publications: find the publications that replicate each history partition separately.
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
