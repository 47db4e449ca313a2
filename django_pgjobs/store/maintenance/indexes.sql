-- maintain/list_unfit_indexes: list indexes that should be rebuilt, invalid ones first.
--
-- least_bytes  bigint    smaller indexes of jobs_active never count as bloated
-- entry_bytes  int       more bytes per entry count as bloat
-- longest      interval  list nothing while a transaction is older, since a rebuild would wait for it
--
-- Returns `name`, `is_valid` and `bytes`, the largest first.
WITH tables AS (
    SELECT 'jobs_active'::regclass::oid AS id
    UNION ALL
    @history_partitions()
)
SELECT pg_index.indexrelid::regclass::text AS name,
    pg_index.indisvalid AS is_valid,
    pg_relation_size(pg_index.indexrelid) AS bytes
FROM tables
INNER JOIN pg_index ON pg_index.indrelid = tables.id
INNER JOIN pg_class ON pg_class.oid = pg_index.indexrelid
WHERE (
        NOT pg_index.indisvalid
        OR tables.id = 'jobs_active'::regclass
        AND pg_class.reltuples >= 0
        AND pg_relation_size(pg_index.indexrelid) >= greatest(
            %(least_bytes)s::bigint,
            pg_class.reltuples * %(entry_bytes)s::integer
        )
    )
    AND NOT EXISTS (
        SELECT
        FROM pg_stat_progress_create_index AS building
        WHERE building.relid = tables.id
    )
    AND NOT EXISTS (
        SELECT
        FROM pg_stat_activity
        WHERE pg_stat_activity.datname = current_database()
            AND pg_stat_activity.pid <> pg_backend_pid()
            AND pg_stat_activity.xact_start < clock_timestamp() - %(longest)s::interval
    )
ORDER BY pg_index.indisvalid, bytes DESC
