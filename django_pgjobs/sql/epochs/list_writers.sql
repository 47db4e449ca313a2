-- list_writers: list the transactions that may still write into an old epoch.
--
-- A transaction that writes to jobs_active locks the table before reading the newest epoch, and holds the
-- lock until it ends, even if it is prepared. One that is still waiting for the lock counts too, because
-- it has already read the clock.
--
-- Returns `writer` (a virtual transaction id) of each, other than the caller's.
SELECT pg_locks.virtualtransaction AS writer
FROM pg_locks
WHERE pg_locks.locktype = 'relation'
    AND pg_locks.relation = 'jobs_active'::regclass
    AND pg_locks.database = (SELECT pg_database.oid FROM pg_database WHERE pg_database.datname = current_database())
    AND pg_locks.mode = 'RowExclusiveLock'
    AND pg_locks.pid IS DISTINCT FROM pg_backend_pid()
