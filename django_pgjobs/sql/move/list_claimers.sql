-- list_claimers: the open transactions that may be claims: they read caps and write jobs.
--
-- A statement has these locks before it has its snapshot. So a claim that is not listed sees every cap that
-- is committed by now.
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
