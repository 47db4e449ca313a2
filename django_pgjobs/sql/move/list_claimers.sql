-- list_claimers: list the open transactions that may be claims, because they read caps and write jobs.
--
-- A statement acquires these locks before it takes its snapshot. So a claim that is not listed sees every
-- cap that has been committed so far. The same goes for a message and a tenant's hold, so senders are listed too.
--
-- Returns `virtualtransaction` of each.
SELECT held.virtualtransaction
FROM pg_locks AS held
JOIN pg_database AS here ON here.oid = held.database
WHERE here.datname = current_database()
    AND held.pid IS NOT NULL
GROUP BY held.virtualtransaction
HAVING bool_or(held.relation = 'tenant_config'::regclass)
    AND bool_or(held.relation = 'jobs_active'::regclass AND held.mode = 'RowExclusiveLock')
    OR bool_or(held.relation = 'pgjobs_messages'::regclass AND held.mode = 'RowExclusiveLock')
