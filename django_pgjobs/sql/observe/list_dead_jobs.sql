-- list_dead_jobs: group the jobs that have died lately by their error, the largest group first.
--
-- within   interval  that have ended in this time until now
-- tenants  bigint[]  only of these; null for all
-- most     int       dead jobs to look at, the newest
-- limit    int       groups at most
--
-- Returns for each group `fingerprint` (null where an error has none), `job_name`, `error_class`,
-- `jobs`, `tenants` (0 where tenants are not used), `first_age` and `last_age` (since the first and the
-- last of them ended).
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
        AND jobs_completed.completed_at > time_ago(%(within)s::interval)
        AND (%(tenants)s::bigint[] IS NULL OR jobs_completed.tenant_id = ANY (%(tenants)s::bigint[]))
    ORDER BY jobs_completed.id DESC
    LIMIT %(most)s::integer
) AS dead
GROUP BY dead.fingerprint,
    dead.job_name
ORDER BY count(*) DESC,
    dead.job_name
LIMIT %(limit)s::integer
