-- find_late_retries: find the claimed jobs that would start over after their expiry.
--
-- ids  bigint[]
--
-- Returns the `id` of each.
-- Index   jobs_active_pkey
SELECT wanted.id
FROM @few(%(ids)s::bigint[]) AS wanted (id)
WHERE (SELECT @is_late_retry(job, statement_timestamp()) FROM jobs_active AS job WHERE job.id = wanted.id)
