-- read_lifetimes: read the period in which some jobs should have all their rows in the history.
--
-- ids  bigint[]
--
-- Returns one row: `since`, `until`, `now`, and the number of `attempts` that should have a row.
-- Index   jobs_active_pkey
SELECT coalesce(min(least(job.created_at, job.until)), statement_timestamp()) AS since,
    coalesce(max(job.until), statement_timestamp()) AS until,
    statement_timestamp() AS now,
    coalesce(sum(job.claims - (job.status IN ('running', 'completed'))::integer), 0) AS attempts
FROM (
    SELECT created_at, statement_timestamp() AS until, status, claims FROM jobs_active WHERE id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT created_at, completed_at, status, claims FROM @finished_rows(%(ids)s::bigint[])
) AS job
