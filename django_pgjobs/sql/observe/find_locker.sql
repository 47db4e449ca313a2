-- find_locker: find the session that has locked a job's row.
--
-- job_id  bigint
--
-- It takes no lock, because the row itself records the locking transaction. A lock that several transactions
-- share is not found.
--
-- Returns at most one row: `pid` (for pg_terminate_backend), `application` and `open_for` (how
-- long its transaction has been open).
-- Index   jobs_active_pkey
SELECT pg_stat_activity.pid,
    coalesce(pg_stat_activity.application_name, '') AS application,
    clock_timestamp() - pg_stat_activity.xact_start AS open_for
FROM jobs_active
JOIN pg_locks ON pg_locks.locktype = 'transactionid'
    AND pg_locks.transactionid = jobs_active.xmax
    AND pg_locks.mode = 'ExclusiveLock'
    AND pg_locks.granted
JOIN pg_stat_activity ON pg_stat_activity.pid = pg_locks.pid
WHERE jobs_active.id = %(job_id)s::bigint
    AND pg_stat_activity.pid <> pg_backend_pid()
LIMIT 1
