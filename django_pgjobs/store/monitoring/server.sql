-- observe/read_schema_owner: read the schema and the owner of the job tables.
--
-- Returns `schema`, `owner`, `is_superuser` (of the owner), `bypasses_policies` (row-level security is on but does
-- not apply to this session) and `migrations_schema` (where django_migrations is), or no row if there are no tables.
-- Locks   nothing.
SELECT namespace.nspname::text AS schema,
    pg_get_userbyid(class.relowner)::text AS owner,
    (SELECT pg_roles.rolsuper FROM pg_roles WHERE pg_roles.oid = class.relowner) AS is_superuser,
    class.relrowsecurity AND NOT row_security_active(class.oid) AS bypasses_policies,
    (
        SELECT pg_namespace.nspname::text
        FROM pg_class
        JOIN pg_namespace ON pg_namespace.oid = pg_class.relnamespace
        WHERE pg_class.oid = to_regclass('django_migrations')
    ) AS migrations_schema
FROM pg_class AS class
JOIN pg_namespace AS namespace ON namespace.oid = class.relnamespace
WHERE class.oid = to_regclass('jobs_active')


-- observe/read_table_sizes: read the sizes of the job tables, with each history partition separately.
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


-- observe/read_connection_limits: read the connection limits that apply to the caller, and their use.
--
-- The caller's own connection is not counted, and superusers may exceed these limits. PostgreSQL 15 reserves
-- connections only for superusers.
--
-- Returns for each limit that is set: `holder` (server, database or role), `allowed` and `in_use`.
SELECT limits.holder,
    limits.allowed,
    (
        SELECT count(*)::integer
        FROM pg_stat_activity
        WHERE @is_client(pg_stat_activity)
            AND pg_stat_activity.pid <> pg_backend_pid()
            AND (limits.holder <> 'database' OR pg_stat_activity.datname = current_database())
            AND (limits.holder <> 'role' OR pg_stat_activity.usename = session_user)
    ) AS in_use
FROM (
    SELECT 'server' AS holder,
        current_setting('max_connections')::integer
            - current_setting('superuser_reserved_connections')::integer
            - coalesce(current_setting('reserved_connections', true)::integer, 0) AS allowed
    UNION ALL
    SELECT 'database',
        pg_database.datconnlimit
    FROM pg_database
    WHERE pg_database.datname = current_database()
    UNION ALL
    SELECT 'role',
        pg_roles.rolconnlimit
    FROM pg_roles
    WHERE pg_roles.rolname = session_user
) AS limits
WHERE limits.allowed >= 0
ORDER BY limits.holder


-- observe/can_reset_session: tell whether DISCARD ALL would return a new session to its present state.
--
-- pid  integer  the process id that the client received when it connected
--
-- A pooler gives the client a made-up process id. In transaction mode, DISCARD ALL would reset some
-- other client's session. In session mode, it would undo the client's startup parameters.
--
-- A role can be set at login, with ALTER ROLE or in the connection's options. Depending on the server's
-- minor version, DISCARD ALL would switch back to the role that logged in.
--
-- Returns `can_reset`.
SELECT pg_backend_pid() = %(pid)s::integer AND current_user = session_user AS can_reset


-- observe/read_statement_timeout: read this session's statement_timeout.
--
-- Returns one row with `milliseconds`, which is 0 if there is no timeout.
SELECT pg_settings.setting::bigint AS milliseconds
FROM pg_settings
WHERE pg_settings.name = 'statement_timeout'


-- observe/has_table: check whether a table or a view exists.
--
-- name  text  as a query would spell it, with or without a schema
--
-- Returns `has_table`.
-- Locks   nothing.
SELECT to_regclass(%(name)s::text) IS NOT NULL AS has_table


-- observe/list_hidden_tables: list the tables in which row-level security may hide rows from this role.
--
-- tables  text[]  their names
--
-- Returns the `name` of each table that has no policy covering all rows, or has a restrictive one.
-- Locks   nothing.
SELECT class.relname::text AS name
FROM pg_class AS class
WHERE class.oid = ANY (ARRAY(SELECT to_regclass(given.name) FROM unnest(%(tables)s::text[]) AS given (name)))
    AND row_security_active(class.oid)
    AND (
        SELECT count(*) FILTER (WHERE policy.polpermissive AND policy.is_open) = 0
            OR count(*) FILTER (WHERE NOT policy.polpermissive AND NOT policy.is_open) > 0
        FROM (
            SELECT rule.polpermissive,
                rule.polcmd = '*' AND pg_get_expr(rule.polqual, rule.polrelid) = 'true' AS is_open
            FROM pg_policy AS rule
            WHERE rule.polrelid = class.oid
                AND EXISTS (
                    SELECT FROM unnest(rule.polroles) AS concerned (role)
                    WHERE concerned.role = 0
                        OR pg_has_role(concerned.role, 'USAGE')
                )
        ) AS policy
    )
ORDER BY class.relname


-- observe/read_server_mode: find out whether the database accepts writes. Works on a standby.
--
-- Returns `mode`: 'standby', 'read_only' or 'writable'.
SELECT CASE
        WHEN pg_is_in_recovery() THEN 'standby'
        WHEN NOT current_setting('default_transaction_read_only')::boolean THEN 'writable'
        -- A role for monitoring may be read-only on purpose, which says nothing about the workers.
        WHEN (
            SELECT pg_settings.source = 'session'
                OR pg_settings.source IN ('user', 'database user', 'client')
                AND NOT has_any_column_privilege('jobs_active', 'UPDATE')
            FROM pg_settings
            WHERE pg_settings.name = 'default_transaction_read_only'
        ) THEN 'writable'
        ELSE 'read_only'
    END AS mode


-- observe/has_citus: find out whether the database has the Citus extension.
--
-- Returns `has_citus`.
SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'citus') AS has_citus


-- observe/list_clock_stalls: list the schedules and jobs that have to wait because the server's clock was set back.
--
-- since    timestamptz  a little after now; whatever happened later than this shows that the clock was ahead
-- sampled  int          examine this many of the jobs that are due next, and of the newest
--
-- Returns a row for each schedule name and job name: `name`, `job_id` (of one such job; null for a schedule) and
-- `until` (when the clock will have caught up). Schedules come first.
-- Index   jobs_active_waiting, jobs_active_pkey, jobs_active_running, job_attempts_pkey, pgjobs_steps_pkey
WITH sampled AS (
    (
        SELECT job.id, job.job_name, job.created_at, job.scheduled_at, job.status, job.claims
        FROM jobs_active AS job
        WHERE job.status IN ('scheduled', 'failed', 'retryable')
            AND job.scheduled_at > %(since)s::timestamptz
        ORDER BY job.scheduled_at
        LIMIT %(sampled)s::integer
    )
    UNION
    (
        SELECT job.id, job.job_name, job.created_at, job.scheduled_at, job.status, job.claims
        FROM jobs_active AS job
        ORDER BY job.id DESC
        LIMIT %(sampled)s::integer
    )
),
events AS MATERIALIZED (
    SELECT cron_schedules.name,
        NULL::bigint AS job_id,
        greatest(cron_schedules.active_since, cron_schedules.last_slot_at) AS happened_at
    FROM cron_schedules
    WHERE cron_schedules.enabled
        AND cron_schedules.removed_at IS NULL
    UNION ALL
    -- A wait is counted from the enqueue, from the end of an attempt or from the start of a sleep.
    SELECT sampled.job_name,
        sampled.id,
        greatest(
            sampled.created_at,
            (
                SELECT max(job_attempts.finished_at)
                FROM job_attempts
                WHERE sampled.claims > 0
                    AND job_attempts.job_id = sampled.id
                    AND job_attempts.finished_at BETWEEN %(since)s::timestamptz AND sampled.scheduled_at
            ),
            (
                SELECT max(pgjobs_steps.started_at)
                FROM pgjobs_steps
                WHERE sampled.claims > 0
                    AND pgjobs_steps.job_id = sampled.id
            )
        )
    FROM sampled
    WHERE sampled.status NOT IN ('pending', 'running')
        AND sampled.scheduled_at > %(since)s::timestamptz
    UNION ALL
    -- A dead worker whose last heartbeat is now in the future looks alive, and its leases don't expire. A live worker
    -- corrects the time with its next heartbeat.
    SELECT job.job_name, job.id, job_workers.heartbeat_at
    FROM job_workers
    JOIN jobs_active AS job ON job.locked_by = job_workers.worker_id
    WHERE job_workers.heartbeat_at > %(since)s::timestamptz
        AND job.lease_expires > job_workers.heartbeat_at
        AND @is_running(job)
)
SELECT events.name, min(events.job_id) AS job_id, max(events.happened_at) AS until
FROM events
WHERE events.happened_at > %(since)s::timestamptz
GROUP BY events.job_id IS NOT NULL, events.name
ORDER BY events.job_id IS NOT NULL, events.name


-- observe/limit_run_time: set how long the statements of this transaction may run.
--
-- timeout    text     a statement_timeout value; 0 for no limit
-- may_scan   boolean  true if the statements are meant to read all matching rows
--
-- It also turns off JIT compilation and parallel workers, whose startup over all partitions would use up that
-- time. Unless `may_scan`, it also turns off bitmap scans, which read every matching index entry however low the
-- LIMIT is, and sequential scans, which the planner picks when it expects to find enough rows early.
--
-- Returns one row: `timeout`, `jit`, `workers`, `bitmaps` and `scans`, the new settings.
SELECT set_config('statement_timeout', %(timeout)s::text, true) AS timeout,
    set_config('jit', 'off', true) AS jit,
    set_config('max_parallel_workers_per_gather', '0', true) AS workers,
    set_config('enable_bitmapscan', (%(may_scan)s::boolean)::text, true) AS bitmaps,
    set_config('enable_seqscan', (%(may_scan)s::boolean)::text, true) AS scans
