-- read_server_mode: find out whether the database accepts writes. Works on a standby.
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
