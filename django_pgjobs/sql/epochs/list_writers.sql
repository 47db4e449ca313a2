-- list_writers: list the transactions that may still write into an old epoch.
--
-- A transaction that writes jobs_active locks it before reading the newest epoch, and holds the
-- lock until it ends. A prepared transaction does so too. One that still waits for the lock counts:
-- it has taken its time already.
--
-- Returns `writer` (a virtual transaction id) of each, other than the caller's.
SELECT pg_locks.virtualtransaction AS writer
FROM pg_locks
WHERE pg_locks.locktype = 'relation'
    AND pg_locks.relation = 'jobs_active'::regclass
    AND pg_locks.database = (SELECT pg_database.oid FROM pg_database WHERE pg_database.datname = current_database())
    AND pg_locks.mode = 'RowExclusiveLock'
    AND pg_locks.pid IS DISTINCT FROM pg_backend_pid()
