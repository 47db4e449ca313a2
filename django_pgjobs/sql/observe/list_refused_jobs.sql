-- list_refused_jobs: count unfinished jobs that workers have given back for newer code, by name.
--
-- fingerprint  text      that such attempts have in common
-- within       interval  attempts that ended in this time until now
-- most         int       attempts to look at
-- limit        int       names at most
--
-- Returns for each name `job_name`, `reason` and `error_class` (of the newest), `jobs`, `tenants` (0 where
-- tenants are not used) and `age` (since the first of them was claimed for the first time).
-- Index   job_attempts_fingerprint, jobs_active_pkey
SELECT job.job_name,
    coalesce((array_agg(refused.error_message ORDER BY refused.finished_at DESC))[1], '') AS reason,
    (array_agg(refused.error_class ORDER BY refused.finished_at DESC))[1] AS error_class,
    count(DISTINCT job.id)::integer AS jobs,
    count(DISTINCT nullif(job.tenant_id, 0))::integer AS tenants,
    clock_timestamp() - min(coalesce(job.started_at, job.created_at)) AS age
FROM (
    SELECT job_attempts.job_id,
        job_attempts.error_class,
        job_attempts.error_message,
        job_attempts.finished_at
    FROM job_attempts
    WHERE job_attempts.fingerprint = %(fingerprint)s::text
        AND job_attempts.finished_at > time_ago(%(within)s::interval)
    ORDER BY job_attempts.finished_at DESC
    LIMIT %(most)s::integer
) AS refused
JOIN jobs_active AS job ON job.id = refused.job_id
WHERE job.status IN ('retryable', 'pending')
GROUP BY job.job_name
ORDER BY count(DISTINCT job.id) DESC,
    job.job_name
LIMIT %(limit)s::integer
