-- list_refused_jobs: count, by name, the unfinished jobs that workers requeued because they need newer code.
--
-- fingerprint  text         the fingerprint that such attempts share
-- since        timestamptz  only attempts that finished after this time
-- most         int          maximum number of attempts to read
-- limit        int          maximum number of names
--
-- Returns one row per name; see RefusedJobs for the columns.
-- Index   job_attempts_fingerprint, jobs_active_pkey
WITH refused AS (
    SELECT job_attempts.job_id,
        job_attempts.job_name,
        job_attempts.error_class,
        job_attempts.error_message,
        job_attempts.finished_at
    FROM job_attempts
    WHERE job_attempts.fingerprint = %(fingerprint)s::text
        AND job_attempts.finished_at > %(since)s::timestamptz
    ORDER BY job_attempts.finished_at DESC
    LIMIT %(most)s::integer
)
SELECT job.job_name,
    coalesce((array_agg(@without_advice(refused.error_message) ORDER BY refused.finished_at DESC))[1], '') AS reason,
    (array_agg(refused.error_class ORDER BY refused.finished_at DESC))[1] AS error_class,
    count(DISTINCT job.id)::integer AS jobs,
    count(DISTINCT nullif(job.tenant_id, 0))::integer AS tenants,
    clock_timestamp() - min(coalesce(job.started_at, job.created_at)) AS age,
    (SELECT count(*) FROM refused) >= %(most)s::integer AS has_more
FROM refused
JOIN jobs_active AS job ON job.id = refused.job_id
    -- Not if it has been moved to another name since.
    AND job.job_name = refused.job_name
WHERE job.status IN ('retryable', 'pending')
GROUP BY job.job_name
ORDER BY count(DISTINCT job.id) DESC,
    job.job_name
LIMIT %(limit)s::integer
