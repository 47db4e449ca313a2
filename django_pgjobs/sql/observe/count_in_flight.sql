-- count_in_flight: count the jobs that some workers have claimed, by name, most frequent first.
--
-- worker_ids  text[]
-- tenant_id   bigint  null for all tenants
-- limit       int     the number of names; at least 1
--
-- Returns `job_name` and `jobs` for each name.
-- Index   jobs_active_running
SELECT jobs_active.job_name,
    count(*) AS jobs
FROM jobs_active
WHERE @is_running(jobs_active)
    AND jobs_active.locked_by = ANY (%(worker_ids)s::text[])
    AND (jobs_active.tenant_id = %(tenant_id)s::bigint) IS NOT FALSE
GROUP BY jobs_active.job_name
ORDER BY jobs DESC, jobs_active.job_name
LIMIT %(limit)s::integer
