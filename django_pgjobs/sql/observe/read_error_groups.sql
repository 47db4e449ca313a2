-- read_error_groups: group recent failed attempts by fingerprint, those with dead jobs first.
--
-- since        timestamptz  only attempts that finished after this time
-- within       interval     the time from `since` until now
-- dead_since   timestamptz  only count jobs that died after this time; null for all
-- first_since  timestamptz  search for the first attempt from here, no later than `since`; null for all history
-- job_name     text         only jobs with this name; null for all
-- tenants      bigint[]     only these tenants; null for all
-- most         int          count only this many of each group's latest attempts
-- bars         int          the number of time buckets in `trend`
-- limit        int          return only this many of the most frequent groups
-- skipped      int          the number of groups on earlier pages
--
-- However many attempts have failed, it reads only `most` rows per group, plus a few.
--
-- Returns one row per group; see ErrorGroup for the columns.
-- Index   job_attempts_fingerprint, jobs_completed_fingerprint, in every partition

-- Loose index scan: from each fingerprint to the next.
WITH RECURSIVE kinds AS (
    SELECT '' AS fingerprint
    UNION ALL
    SELECT next.fingerprint
    FROM kinds
    CROSS JOIN LATERAL @next_value_if(job_attempts, fingerprint, kinds.fingerprint, job_attempts.finished_at > %(since)s::timestamptz) AS next
),
bars AS MATERIALIZED (
    SELECT array_agg(%(since)s::timestamptz + %(within)s::interval / %(bars)s::integer * number) AS starts
    FROM generate_series(0, %(bars)s::integer - 1) AS number
),
-- One pass over a group's attempts counts them by time bucket and finds their tenants.
counted AS MATERIALIZED (
    SELECT kinds.fingerprint,
        sum(part.count) FILTER (WHERE part.bar IS NOT NULL)::bigint AS count,
        count(part.tenant_id) AS tenants,
        jsonb_object_agg(part.bar, part.count) FILTER (WHERE part.bar IS NOT NULL) AS heights
    FROM kinds
    CROSS JOIN LATERAL (
        SELECT latest.bar,
            latest.tenant_id,
            count(*) AS count
        FROM (
            SELECT width_bucket(job_attempts.finished_at, (SELECT bars.starts FROM bars)) AS bar,
                job_attempts.tenant_id
            @latest_errors(kinds.fingerprint)
            -- The subquery hides the value from the planner, which would sort a whole day's attempts per group.
            LIMIT (SELECT %(most)s::integer)
        ) AS latest
        GROUP BY GROUPING SETS (latest.bar, latest.tenant_id)
    ) AS part
    GROUP BY kinds.fingerprint
    ORDER BY count DESC,
        kinds.fingerprint COLLATE "C"
    LIMIT %(limit)s::integer
    OFFSET %(skipped)s::integer
)
SELECT counted.fingerprint,
    newest.error_class,
    counted.count,
    counted.tenants,
    buried.count AS dead,
    oldest.finished_at AS first_seen,
    oldest.release AS first_release,
    newest.finished_at AS last_seen,
    newest.job_id,
    newest.job_name,
    newest.error_message,
    newest.traceback,
    ARRAY(
        SELECT coalesce((counted.heights -> bar.number::text)::integer, 0)
        FROM generate_series(1, %(bars)s::integer) AS bar (number)
        ORDER BY bar.number
    ) AS trend
FROM counted
CROSS JOIN LATERAL (
    SELECT job_attempts.finished_at,
        job_attempts.release
    FROM job_attempts
    WHERE job_attempts.fingerprint = counted.fingerprint
        AND (%(first_since)s::timestamptz IS NULL OR job_attempts.finished_at > %(first_since)s::timestamptz)
        AND @is_of_tenants(job_attempts)
    ORDER BY job_attempts.finished_at
    LIMIT 1
) AS oldest
CROSS JOIN LATERAL (
    SELECT job_attempts.finished_at,
        job_attempts.job_id,
        job_attempts.job_name,
        job_attempts.error_class,
        job_attempts.error_message,
        right(job_attempts.traceback, 10000) AS traceback
    @latest_errors(counted.fingerprint)
    LIMIT 1
) AS newest
CROSS JOIN LATERAL (
    SELECT count(*) AS count
    FROM (
        SELECT
        FROM jobs_completed
        WHERE jobs_completed.fingerprint = counted.fingerprint
            AND jobs_completed.status = 'dead'
            AND (%(dead_since)s::timestamptz IS NULL OR jobs_completed.completed_at > %(dead_since)s::timestamptz)
            AND @is_of_tenants(jobs_completed)
        LIMIT 10000
    ) AS bounded
) AS buried
ORDER BY buried.count > 0 DESC,
    counted.count DESC,
    counted.fingerprint
