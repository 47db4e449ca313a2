-- observe/locate_session: read which tables this session sees, and through which server.
--
-- A standby has the cluster id of its primary, but so does a server that was restored from a disk snapshot.
--
-- Returns `cluster_id`, `database`, `schemas`, `is_standby`, `started_at` (of the server, as text) and `role`.
-- Locks   nothing.
SELECT control.system_identifier AS cluster_id,
    current_database()::text AS database,
    current_schemas(false)::text AS schemas,
    pg_is_in_recovery() AS is_standby,
    extract(epoch FROM pg_postmaster_start_time())::text AS started_at,
    current_user::text AS role
FROM pg_control_system() AS control
