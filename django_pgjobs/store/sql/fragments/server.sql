-- The server's catalogs and settings.

-- history_partitions(): the oid of each partition of the history.
SELECT pg_inherits.inhrelid FROM pg_inherits WHERE pg_inherits.inhparent IN ('jobs_completed'::regclass, 'job_attempts'::regclass)

-- partitions_of(table): the quoted `name`, `starts_at` and `ends_at` of each attached partition except DEFAULT.
-- Bounds name no columns, so pg_get_expr needs no table. Given one, it would open and lock it.
-- OFFSET keeps a condition on the bounds from being tried on other tables' partitions, whose bounds may not be times.
SELECT format('%%I.%%I', namespace.nspname, partition.relname) AS name,
    substring(pg_get_expr(partition.relpartbound, 0) FROM 'FROM [(]''([^'']+)''[)]')::timestamptz AS starts_at,
    substring(pg_get_expr(partition.relpartbound, 0) FROM 'TO [(]''([^'']+)''[)]')::timestamptz AS ends_at
FROM pg_inherits AS inherits
JOIN pg_class AS partition ON partition.oid = inherits.inhrelid
JOIN pg_namespace AS namespace ON namespace.oid = partition.relnamespace
WHERE inherits.inhparent = @table
    AND NOT inherits.inhdetachpending
    AND pg_get_expr(partition.relpartbound, 0) <> 'DEFAULT'
OFFSET 0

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

-- commits_without_waiting_if(condition): always true. The condition must say that the statement is the whole transaction.
(CASE WHEN @condition THEN (@commit_without_waiting()) END IS DISTINCT FROM 'on')
