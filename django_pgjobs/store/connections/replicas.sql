-- observe/locate_session: read which tables this session sees, and through which server.
--
-- cluster_id  text  see read_cluster_id
--
-- A standby has the cluster id and the OIDs of its primary, but so does a server that was restored from a disk snapshot.
--
-- Returns `cluster_id`, `database`, `database_oid`, `schemas`, `is_standby`, `started_at` (of the server, as text) and `role`.
-- Locks   nothing.
SELECT %(cluster_id)s::text AS cluster_id,
    here.datname::text AS database,
    here.oid::bigint AS database_oid,
    current_schemas(false)::text AS schemas,
    pg_is_in_recovery() AS is_standby,
    extract(epoch FROM pg_postmaster_start_time())::text AS started_at,
    current_user::text AS role
FROM pg_database AS here
WHERE here.datname = current_database()
