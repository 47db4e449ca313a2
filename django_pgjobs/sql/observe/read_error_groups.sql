-- read_error_groups: group recent failed attempts by fingerprint, those with dead jobs first.
--
-- within    interval  attempts that ended in this time until now
-- job_name  text      only of jobs of this name; null for all
-- tenants   bigint[]  only of these tenants; null for all
-- most      int       of each group, only so many of the newest attempts are counted
-- bars      int       parts of the time that `trend` has
-- limit     int       groups at most, the most frequent ones
--
-- However many attempts have failed, it reads `most` of each group and a few rows besides.
--
-- Returns for each group `fingerprint`, `error_class`, `count` (of attempts), `jobs` and `tenants`
-- (how many different ones), `dead` (jobs dead of it that have not been redriven, counted up to
-- 10,000), `first_seen` and `first_release` (in all of the history), `last_seen`, of the newest
-- attempt `job_id`, `job_name`, `error_message` and `traceback` (its end), and `trend`, the number of
-- attempts in each part of the time, the oldest first.
-- Index   job_attempts_fingerprint, jobs_completed_fingerprint, in every partition

-- Loose index scan: from each fingerprint to the next.
WITH RECURSIVE kinds AS (
    SELECT '' AS fingerprint
    UNION ALL
    SELECT next.fingerprint
    FROM kinds
    CROSS JOIN LATERAL (
        SELECT job_attempts.fingerprint
        FROM job_attempts
        WHERE job_attempts.fingerprint > kinds.fingerprint
            AND job_attempts.finished_at > statement_timestamp() - %(within)s::interval
        ORDER BY job_attempts.fingerprint
        LIMIT 1
    ) AS next
),
recent AS MATERIALIZED (
    SELECT kinds.fingerprint,
        latest.job_id,
        latest.tenant_id,
        ceil(
            %(bars)s::integer
                * (1 - date_part('epoch', statement_timestamp() - latest.finished_at)
                    / date_part('epoch', %(within)s::interval))
        )::integer AS bar
    FROM kinds
    CROSS JOIN LATERAL (
        SELECT job_attempts.job_id,
            job_attempts.tenant_id,
            job_attempts.finished_at
        FROM job_attempts
        WHERE job_attempts.fingerprint = kinds.fingerprint
            AND job_attempts.finished_at > statement_timestamp() - %(within)s::interval
            AND (%(job_name)s::text IS NULL OR job_attempts.job_name = %(job_name)s::text)
            AND (%(tenants)s::bigint[] IS NULL OR job_attempts.tenant_id = ANY (%(tenants)s::bigint[]))
        ORDER BY job_attempts.finished_at DESC
        -- Hidden from the planner, which would read and sort all attempts of a day for each group.
        LIMIT (SELECT %(most)s::integer)
    ) AS latest
),
counted AS MATERIALIZED (
    SELECT recent.fingerprint,
        count(*) AS count,
        count(DISTINCT recent.job_id) AS jobs,
        count(DISTINCT recent.tenant_id) AS tenants
    FROM recent
    GROUP BY recent.fingerprint
    ORDER BY count(*) DESC,
        recent.fingerprint
    LIMIT %(limit)s::integer
),
heights AS MATERIALIZED (
    SELECT recent.fingerprint,
        recent.bar,
        count(*) AS count
    FROM recent
    GROUP BY recent.fingerprint,
        recent.bar
)
SELECT counted.fingerprint,
    newest.error_class,
    counted.count,
    counted.jobs,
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
        SELECT coalesce(heights.count, 0)::integer
        FROM generate_series(1, %(bars)s::integer) AS bar (number)
        LEFT JOIN heights
            ON heights.fingerprint = counted.fingerprint
            AND heights.bar = bar.number
        ORDER BY bar.number
    ) AS trend
FROM counted
CROSS JOIN LATERAL (
    SELECT job_attempts.finished_at,
        job_attempts.release
    FROM job_attempts
    WHERE job_attempts.fingerprint = counted.fingerprint
        AND (%(tenants)s::bigint[] IS NULL OR job_attempts.tenant_id = ANY (%(tenants)s::bigint[]))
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
    FROM job_attempts
    WHERE job_attempts.fingerprint = counted.fingerprint
        AND job_attempts.finished_at > statement_timestamp() - %(within)s::interval
        AND (%(job_name)s::text IS NULL OR job_attempts.job_name = %(job_name)s::text)
        AND (%(tenants)s::bigint[] IS NULL OR job_attempts.tenant_id = ANY (%(tenants)s::bigint[]))
    ORDER BY job_attempts.finished_at DESC
    LIMIT 1
) AS newest
CROSS JOIN LATERAL (
    SELECT count(*) AS count
    FROM (
        SELECT
        FROM jobs_completed
        WHERE jobs_completed.fingerprint = counted.fingerprint
            AND jobs_completed.status = 'dead'
            AND (%(tenants)s::bigint[] IS NULL OR jobs_completed.tenant_id = ANY (%(tenants)s::bigint[]))
        LIMIT 10000
    ) AS bounded
) AS buried
ORDER BY buried.count > 0 DESC,
    counted.count DESC,
    counted.fingerprint
