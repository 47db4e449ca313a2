-- inspect_tables: read the condition of the job tables: dead rows, indexes, partitions and payloads.
--
-- days_ahead  int  the number of days, starting tomorrow, that have history partitions
--
-- Returns `facts`, as JSON.
-- Index   jobs_active_pkey, jobs_completed_pkey

-- Stored sizes, which do not require reading TOAST data.
WITH payloads AS (
    (
        SELECT pg_column_size(jobs_active.payload) AS bytes
        FROM jobs_active
        ORDER BY jobs_active.id DESC
        LIMIT 500
    )
    UNION ALL
    (
        SELECT pg_column_size(jobs_completed.payload)
        FROM jobs_completed
        ORDER BY jobs_completed.id DESC
        LIMIT 500
    )
),
tables AS (
    SELECT pg_class.oid AS id
    FROM pg_class
    WHERE pg_class.oid IN (
        'jobs_active'::regclass,
        'jobs_completed'::regclass,
        'job_attempts'::regclass
    )
    UNION ALL
    @history_partitions()
)
SELECT jsonb_build_object(
    'days_ahead',
    %(days_ahead)s::integer,
    'has_autovacuum',
    current_setting('autovacuum')::boolean AND current_setting('track_counts')::boolean,
    'jobs',
    (
        SELECT jsonb_build_object(
            'live',
            pg_stat_all_tables.n_live_tup,
            'dead',
            pg_stat_all_tables.n_dead_tup,
            'bytes',
            pg_relation_size(pg_stat_all_tables.relid),
            'index_bytes',
            pg_indexes_size(pg_stat_all_tables.relid),
            'vacuumed_at',
            greatest(pg_stat_all_tables.last_vacuum, pg_stat_all_tables.last_autovacuum)
        )
        FROM pg_stat_all_tables
        WHERE pg_stat_all_tables.relid = 'jobs_active'::regclass
    ),
    'invalid_indexes',
    (
        SELECT coalesce(jsonb_agg(pg_index.indexrelid::regclass::text), '[]')
        FROM pg_index
        INNER JOIN tables ON tables.id = pg_index.indrelid
        LEFT JOIN pg_stat_progress_create_index AS building
            ON building.index_relid = pg_index.indexrelid
        WHERE NOT pg_index.indisvalid
            AND building.pid IS NULL
    ),
    'without_default',
    (
        SELECT coalesce(jsonb_agg(pg_partitioned_table.partrelid::regclass::text), '[]')
        FROM pg_partitioned_table
        INNER JOIN tables ON tables.id = pg_partitioned_table.partrelid
        WHERE pg_partitioned_table.partdefid = 0
    ),
    'exposed_partitions',
    ARRAY(SELECT exposed.name FROM (@exposed_partitions()) AS exposed ORDER BY exposed.name),
    'payload_bytes',
    (
        SELECT coalesce(
            percentile_disc(0.95) WITHIN GROUP (ORDER BY payloads.bytes),
            0
        )
        FROM payloads
    )
)::text AS facts
