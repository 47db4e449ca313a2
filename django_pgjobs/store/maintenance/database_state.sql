-- maintain/inspect_server: read the risks to the database: sessions, replication, connections and id wraparound.
--
-- Without membership in pg_read_all_stats, a role cannot see the start time or the statement of other
-- roles' transactions.
--
-- Returns `facts`, as JSON.
-- Locks   none of our tables, so that it still works while they are locked.
WITH open AS (
    SELECT CASE session.backend_type WHEN 'walsender' THEN 'standby' ELSE 'session' END AS kind,
        session.pid::text AS name,
        quote_ident(session.usename) AS owner,
        session.application_name AS application,
        coalesce(session.client_hostname, host(session.client_addr), '') AS client,
        session.state LIKE 'idle in transaction%%' AS is_idle,
        coalesce(session.state_change, session.backend_start) AS since,
        substr(session.query, 1, 200) AS query,
        greatest(age(session.backend_xmin), age(session.backend_xid), 0) AS transactions
    FROM pg_stat_activity AS session
    WHERE session.pid <> pg_backend_pid()
        AND (session.datname = current_database() OR session.backend_type = 'walsender')
        AND (
            session.backend_xmin IS NOT NULL
            OR session.backend_xid IS NOT NULL
            OR session.state LIKE 'idle in transaction%%'
        )
    UNION ALL
    SELECT 'prepared',
        quote_literal(pg_prepared_xacts.gid),
        quote_ident(pg_prepared_xacts.owner),
        '',
        '',
        true,
        pg_prepared_xacts.prepared,
        '',
        age(pg_prepared_xacts.transaction)
    FROM pg_prepared_xacts
    WHERE pg_prepared_xacts.database = current_database()
    UNION ALL
    SELECT 'slot',
        quote_literal(pg_replication_slots.slot_name),
        '',
        '',
        '',
        NOT pg_replication_slots.active,
        NULL,
        '',
        age(pg_replication_slots.xmin)
    FROM pg_replication_slots
    WHERE pg_replication_slots.xmin IS NOT NULL
),
tables AS (
    SELECT ours.id
    FROM unnest(
        ARRAY[
            'jobs_active',
            'jobs_completed',
            'job_attempts',
            'job_keys',
            'job_seats',
            'job_places',
            'job_dependencies',
            'job_batches',
            'limits',
            'limit_uses',
            'breakers',
            'queue_config',
            'tenant_config',
            'cron_schedules'
        ]::regclass[]
    ) AS ours (id)
    UNION ALL
    @history_partitions()
),
blockers AS (
    -- Table-level locks that block all other writers. A session that is waiting itself, like a migration
    -- behind a job's transaction, is not to blame.
    SELECT head.pid,
        CASE WHEN head.pid = pg_locks.pid THEN pg_locks.relation::regclass::text ELSE '' END AS table_name,
        0 AS waiting,
        holder.xact_start AS since
    FROM pg_locks
    INNER JOIN tables ON tables.id = pg_locks.relation
    INNER JOIN pg_stat_activity AS holder ON holder.pid = pg_locks.pid
    CROSS JOIN LATERAL (SELECT @head_of_line(pg_locks.pid) AS pid) AS head
    WHERE pg_locks.granted
        AND holder.datname = current_database()
        AND pg_locks.locktype = 'relation'
        AND pg_locks.mode IN (
            'ShareLock',
            'ShareRowExclusiveLock',
            'ExclusiveLock',
            'AccessExclusiveLock'
        )
    UNION ALL
    SELECT blocker.pid,
        '',
        1,
        waiting.waitstart
    FROM pg_locks AS waiting
    CROSS JOIN LATERAL (
        SELECT DISTINCT @head_of_line(ahead.pid) AS pid FROM unnest(pg_blocking_pids(waiting.pid)) AS ahead (pid)
    ) AS blocker
    WHERE NOT waiting.granted
        AND EXISTS (
            SELECT
            FROM pg_locks AS touched
            INNER JOIN tables ON tables.id = touched.relation
            WHERE touched.pid = waiting.pid
                AND touched.database = (SELECT pg_database.oid FROM pg_database WHERE pg_database.datname = current_database())
        )
)
SELECT jsonb_build_object(
    'open',
    (
        SELECT coalesce(jsonb_agg(to_jsonb(oldest)), '[]')
        FROM (
            SELECT open.kind,
                open.name,
                open.owner,
                open.application,
                open.client,
                open.is_idle,
                open.since,
                open.query,
                open.transactions
            FROM open
            ORDER BY open.transactions DESC,
                open.since
            LIMIT 10
        ) AS oldest
    ),
    'blockers',
    (
        SELECT coalesce(jsonb_agg(to_jsonb(longest)), '[]')
        FROM (
            SELECT blockers.pid,
                quote_ident(session.usename) AS owner,
                session.application_name AS application,
                coalesce(session.client_hostname, host(session.client_addr), '') AS client,
                max(blockers.table_name) AS table_name,
                sum(blockers.waiting) AS waiting,
                min(blockers.since) AS since,
                substr(session.query, 1, 200) AS query
            FROM blockers
            INNER JOIN pg_stat_activity AS session ON session.pid = blockers.pid
            GROUP BY blockers.pid,
                session.usename,
                session.application_name,
                session.client_hostname,
                session.client_addr,
                session.query
            ORDER BY min(blockers.since)
            LIMIT 10
        ) AS longest
    ),
    'timeouts',
    (
        -- The values that new connections (including Django's) start with, not what this session has set.
        SELECT jsonb_object_agg(pg_settings.name, pg_settings.reset_val::bigint)
        FROM pg_settings
        WHERE pg_settings.name IN (
            'statement_timeout',
            'idle_in_transaction_session_timeout'
        )
    ),
    'role',
    quote_ident(session_user),
    'restricted_role',
    (
        SELECT quote_ident(current_user)
        FROM pg_stat_activity
        WHERE pg_stat_activity.datname = current_database()
            AND pg_stat_activity.usesysid IS NOT NULL
            AND pg_stat_activity.backend_type IS NULL
        LIMIT 1
    ),
    'unused_slots',
    (
        SELECT coalesce(
            jsonb_agg(
                jsonb_build_object(
                    'name',
                    quote_literal(pg_replication_slots.slot_name),
                    'bytes',
                    pg_wal_lsn_diff(pg_current_wal_lsn(), pg_replication_slots.restart_lsn)
                )
            ),
            '[]'
        )
        FROM pg_replication_slots
        WHERE NOT pg_replication_slots.active
            AND pg_replication_slots.restart_lsn IS NOT NULL
    ),
    'connections',
    (
        SELECT jsonb_build_object(
            'used',
            count(*),
            'workers',
            count(*) FILTER (WHERE starts_with(pg_stat_activity.application_name, 'pgjobs ')),
            'allowed',
            current_setting('max_connections')::integer
                - current_setting('superuser_reserved_connections')::integer
        )
        FROM pg_stat_activity
        WHERE @is_client(pg_stat_activity)
    ),
    -- In seconds, of the slowest standby or subscriber. Null without one, or without pg_read_all_stats.
    'flush_lag',
    (
        SELECT extract(epoch FROM max(coalesce(pg_stat_replication.flush_lag, interval '0')))
        FROM pg_stat_replication
        WHERE pg_stat_replication.replay_lsn IS NOT NULL
    ),
    'replay_lag',
    (
        SELECT extract(epoch FROM max(coalesce(pg_stat_replication.replay_lag, interval '0')))
        FROM pg_stat_replication
        WHERE pg_stat_replication.replay_lsn IS NOT NULL
    ),
    'memory',
    (
        SELECT jsonb_object_agg(pg_settings.name, pg_settings.reset_val::bigint)
        FROM pg_settings
        WHERE pg_settings.name IN (
            'maintenance_work_mem',
            'autovacuum_work_mem'
        )
    ),
    'oldest_id',
    (
        SELECT max(greatest(age(pg_database.datfrozenxid), mxid_age(pg_database.datminmxid)))
        FROM pg_database
    ),
    'notifications',
    pg_notification_queue_usage()
)::text AS facts


-- maintain/inspect_tables: read the condition of the job tables: dead rows, indexes, partitions and payloads.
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


-- observe/has_tenants: check whether the project uses tenants.
--
-- Returns one boolean.
-- Index   jobs_active_pkey, jobs_completed_tenant
SELECT EXISTS (SELECT FROM tenant_config WHERE tenant_config.tenant_id <> 0)
    OR EXISTS (SELECT FROM cron_schedules WHERE cron_schedules.tenant_id <> 0)
    -- No index covers the tenants of all unfinished jobs, so check only the newest jobs.
    OR EXISTS (
        SELECT
        FROM (SELECT job.tenant_id FROM jobs_active AS job ORDER BY job.id DESC LIMIT 1000) AS newest
        WHERE newest.tenant_id <> 0
    )
    OR (SELECT min(job.tenant_id) FROM jobs_completed AS job WHERE job.tenant_id <> 0) IS NOT NULL


-- maintain/write_database_state: store facts about the database, for the admin and the health check.
--
-- facts  jsonb  an object that is merged into the stored one
--
-- Returns nothing.
-- Locks   the row of database_state, until commit.
INSERT INTO database_state AS state (
    id,
    read_at,
    facts
)
VALUES (1, clock_timestamp(), %(facts)s::jsonb)
ON CONFLICT (id) DO UPDATE
SET read_at = excluded.read_at,
    facts = state.facts || excluded.facts


-- observe/read_database_state: read the result of the maintenance process's last database check.
--
-- Returns `age` (the time since the check) and `facts` as JSON, or no row if there has been no check.
-- Index   the primary key
SELECT clock_timestamp() - database_state.read_at AS age,
    database_state.facts::text AS facts
FROM database_state
-- The first check may have been stopped by a lock before it reached the tables.
WHERE database_state.facts ?& ARRAY['open', 'jobs']
