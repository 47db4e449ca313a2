-- list_dead_jobs: group recently dead jobs by unexpected error, the largest group first.
--
-- since    timestamptz  only jobs that died after this time
-- tenants  bigint[]     only these tenants; null for all
-- most     int          count only this many dead jobs
-- limit    int          maximum number of groups
--
-- Expected errors can fill the latest dead jobs. The others are then found by two ranges of fingerprints,
-- which an index can serve, unlike an inequality.
--
-- Returns one row per group; see DeadJobs for the columns.
-- Index   jobs_completed_unsuccessful, in every partition
WITH recent AS NOT MATERIALIZED (
    SELECT @death_columns(jobs_completed)
    FROM jobs_completed
    WHERE jobs_completed.status = 'dead'
        AND jobs_completed.completed_at > %(since)s::timestamptz
        AND @is_of_tenants(jobs_completed)
),
unread AS MATERIALIZED (
    SELECT recent.id FROM recent ORDER BY recent.id DESC LIMIT 1 OFFSET %(most)s::integer
)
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
    SELECT @death_columns(latest)
    FROM (SELECT @death_columns(recent) FROM recent ORDER BY recent.id DESC LIMIT %(most)s::integer) AS latest
    WHERE latest.fingerprint IS DISTINCT FROM @expected()
    UNION ALL
    SELECT @death_columns(recent)
    FROM recent
    WHERE EXISTS (SELECT FROM unread)
        AND (recent.fingerprint < @expected() OR recent.fingerprint > @expected())
        -- The sum keeps the planner from walking the ids again.
        AND recent.id + 0 <= (SELECT unread.id FROM unread)
    LIMIT %(most)s::integer
) AS dead
GROUP BY dead.fingerprint,
    dead.job_name
ORDER BY count(*) DESC,
    dead.job_name
LIMIT %(limit)s::integer
