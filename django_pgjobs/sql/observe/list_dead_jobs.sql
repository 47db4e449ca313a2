-- list_dead_jobs: group recently dead jobs by unexpected error, the largest group first.
--
-- since    timestamptz  only jobs that died after this time
-- tenants  bigint[]     only these tenants; null for all
-- most     int          read only this many of the latest dead jobs
-- limit    int          maximum number of groups
--
-- Returns one row per group; see DeadJobs for the columns.
-- Index   jobs_completed_unsuccessful, in every partition
SELECT dead.fingerprint,
    dead.job_name,
    min(dead.error_class) AS error_class,
    count(*)::integer AS jobs,
    count(DISTINCT nullif(dead.tenant_id, 0))::integer AS tenants,
    clock_timestamp() - min(dead.completed_at) AS first_age,
    clock_timestamp() - max(dead.completed_at) AS last_age,
    bool_or(
        CASE
            -- An erased job has no message. Checking that first avoids reading large arguments.
            WHEN dead.error_message IS NULL AND dead.payload ? '$erased' THEN false
            WHEN @successor_of(dead) IS NOT NULL THEN false
            ELSE @finished_holder(dead.tenant_id, dead.job_name, dead.idempotency_key, %(since)s::timestamptz) IS NULL
        END
    ) AS is_redrivable,
    sum(count(*)) OVER () >= %(most)s::integer AS has_more
FROM (
    SELECT @kept_columns(jobs_completed),
        jobs_completed.fingerprint,
        jobs_completed.error_class,
        jobs_completed.error_message,
        jobs_completed.completed_at
    FROM jobs_completed
    WHERE jobs_completed.status = 'dead'
        AND jobs_completed.fingerprint IS DISTINCT FROM @expected()
        AND jobs_completed.completed_at > %(since)s::timestamptz
        AND @is_of_tenants(jobs_completed)
    ORDER BY jobs_completed.id DESC
    LIMIT %(most)s::integer
) AS dead
GROUP BY dead.fingerprint,
    dead.job_name
ORDER BY count(*) DESC,
    dead.job_name
LIMIT %(limit)s::integer
