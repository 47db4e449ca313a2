-- list_expired_jobs: group recently expired jobs by queue and name, the largest group first.
--
-- since    timestamptz  only jobs that expired after this time
-- tenants  bigint[]     only these tenants; null for all
-- most     int          read only this many of the latest expired jobs
--
-- Returns one row per group; see ExpiredJobs for the columns.
-- Index   jobs_completed_fingerprint, in every partition
SELECT job.queue_name,
    job.job_name,
    count(*)::integer AS jobs,
    sum(count(*)) OVER () >= %(most)s::integer AS has_more,
    count(DISTINCT nullif(job.tenant_id, 0))::integer AS tenants,
    coalesce(max(@cause_gate(job)), '') AS gate,
    statement_timestamp() - min(job.completed_at) AS first_age,
    statement_timestamp() - max(job.completed_at) AS last_age
FROM (
    SELECT ended.queue_name, ended.job_name, ended.tenant_id, ended.completed_at, @end_columns(ended)
    FROM jobs_completed AS ended
    WHERE ended.fingerprint = @expired()
        AND ended.completed_at > %(since)s::timestamptz
        AND @is_of_tenants(ended)
    ORDER BY ended.id DESC
    LIMIT %(most)s::integer
) AS job
GROUP BY job.queue_name, job.job_name
ORDER BY count(*) DESC, job.job_name
