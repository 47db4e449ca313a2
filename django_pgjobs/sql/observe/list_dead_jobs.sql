-- list_dead_jobs: group recently dead jobs by error, the largest group first.
--
-- since    timestamptz  only jobs that died after this time
-- tenants  bigint[]     only these tenants; null for all
-- most     int          read only this many of the latest dead jobs
-- limit    int          maximum number of groups
--
-- Returns for each group `fingerprint` (may be null), `job_name`, `error_class`, `jobs`, `tenants` (0 if tenants
-- are not used), and `first_age` and `last_age` (the time since the first and the last of the jobs died).
-- Index   jobs_completed_unsuccessful, in every partition
SELECT dead.fingerprint,
    dead.job_name,
    min(dead.error_class) AS error_class,
    count(*)::integer AS jobs,
    count(DISTINCT nullif(dead.tenant_id, 0))::integer AS tenants,
    clock_timestamp() - min(dead.completed_at) AS first_age,
    clock_timestamp() - max(dead.completed_at) AS last_age
FROM (
    SELECT jobs_completed.fingerprint,
        jobs_completed.tenant_id,
        jobs_completed.job_name,
        jobs_completed.error_class,
        jobs_completed.completed_at
    FROM jobs_completed
    WHERE jobs_completed.status = 'dead'
        AND jobs_completed.completed_at > %(since)s::timestamptz
        AND (%(tenants)s::bigint[] IS NULL OR jobs_completed.tenant_id = ANY (%(tenants)s::bigint[]))
    ORDER BY jobs_completed.id DESC
    LIMIT %(most)s::integer
) AS dead
GROUP BY dead.fingerprint,
    dead.job_name
ORDER BY count(*) DESC,
    dead.job_name
LIMIT %(limit)s::integer
