-- The server's catalogs and settings.

-- history_partitions(): the oid of each partition of the history.
SELECT pg_inherits.inhrelid FROM pg_inherits WHERE pg_inherits.inhparent IN ('jobs_completed'::regclass, 'job_attempts'::regclass)

-- exposed_partitions(): the quoted `name` and the `parent` of each partition that lacks its parent's row-level security.
SELECT child.oid::regclass::text AS name, parent.oid AS parent
FROM pg_class AS child
JOIN pg_class AS parent ON parent.oid = pg_partition_root(child.oid)
WHERE child.oid IN (@history_partitions()) AND parent.relrowsecurity AND NOT child.relrowsecurity

-- is_client(session): whether a row of pg_stat_activity is a client connection.
-- backend_type may be hidden for other roles' sessions. Only clients have both a role and a database.
coalesce(@session.backend_type = 'client backend', @session.usesysid IS NOT NULL AND @session.datid IS NOT NULL)

-- commit_without_waiting(): don't wait for the disk at commit, for a write that can be lost in a crash.
SELECT set_config('synchronous_commit', 'off', true)
