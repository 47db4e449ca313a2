-- find_superseded: find the claimed jobs that must not start, because another job has newer arguments.
--
-- ids  bigint[]
--
-- Returns `id` of each.
-- Index   jobs_active_pkey, job_keys_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE (SELECT @is_superseded(job) FROM jobs_active AS job WHERE job.id = wanted.id)
