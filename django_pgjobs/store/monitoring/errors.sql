-- observe/list_dead_jobs: group recently dead jobs by unexpected error, the largest group first.
--
-- since     timestamptz  only jobs that died after this time
-- tenants   bigint[]     only these tenants; null for all
-- most      int          count only this many dead jobs
-- examined  int          read only this many older jobs that expired, and as many other older ones; null for all
-- limit     int          maximum number of groups
--
-- The latest `most` dead jobs may all be expected errors and customers' webhooks, which this leaves out. It then
-- finds the older dead jobs by ranges of fingerprints, because an index can serve a range, but not `<>`. Most such
-- webhooks die by expiring, so that fingerprint has a separate bound. count_unexpected_deaths tells whether a bound
-- may have been reached.
--
-- The jobs of offboarded tenants are left out too.
--
-- Events that expired share one fingerprint, so they are grouped by the class of their last error. An event
-- without an error only waited, for example behind a breaker. It is counted with the earliest error, so that one
-- outage is one group.
--
-- Returns one row per group; see DeadJobs for the columns.
-- Index   jobs_completed_unsuccessful, in every partition, and pgjobs_steps_pkey
WITH recent AS NOT MATERIALIZED (
    SELECT @death_columns(jobs_completed)
    FROM jobs_completed
    WHERE jobs_completed.status = 'dead'
        AND jobs_completed.completed_at > %(since)s::timestamptz
        AND @is_of_tenants(jobs_completed)
),
unread AS MATERIALIZED (
    SELECT recent.id FROM recent ORDER BY recent.id DESC LIMIT 1 OFFSET %(most)s::integer
),
older AS NOT MATERIALIZED (
    SELECT @death_columns(recent)
    FROM recent
    WHERE EXISTS (SELECT FROM unread)
        -- Adding 0 keeps the planner from walking the ids again.
        AND recent.id + 0 <= (SELECT unread.id FROM unread)
),
examined AS (
    SELECT @death_columns(latest)
    FROM (SELECT @death_columns(recent) FROM recent ORDER BY recent.id DESC LIMIT %(most)s::integer) AS latest
    WHERE latest.fingerprint IS DISTINCT FROM @expected()
    UNION ALL
    (
        SELECT @death_columns(older)
        FROM older
        WHERE older.fingerprint < @expected()
            OR (older.fingerprint > @expected() AND older.fingerprint < @expired())
            OR older.fingerprint > @expired()
        LIMIT %(examined)s::integer
    )
    UNION ALL
    (SELECT @death_columns(older) FROM older WHERE older.fingerprint = @expired() LIMIT %(examined)s::integer)
),
found AS (
    SELECT @death_columns(examined)
    FROM examined
    WHERE NOT @is_customers_matter(examined) AND NOT @is_offboarded(examined)
    LIMIT %(most)s::integer
),
dead AS (
    SELECT @death_columns(found),
        CASE WHEN found.fingerprint = @expired() THEN nullif(found.error_class, first_value(found.error_class) OVER alike) END AS further_error
    FROM found
    WINDOW alike AS (PARTITION BY found.fingerprint, found.job_name ORDER BY found.error_class IS NULL, found.completed_at, found.id)
)
SELECT dead.fingerprint,
    dead.job_name,
    min(dead.error_class) AS error_class,
    count(*)::integer AS jobs,
    @tenants_of(dead) AS tenants,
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
    sum(count(*)) OVER () >= %(most)s::integer AS has_more,
    dead.further_error IS NOT NULL AS is_further_cause,
    count(*) FILTER (WHERE @repeats_failure(dead))::integer AS repeating,
    min(dead.id) FILTER (WHERE @repeats_failure(dead)) AS repeating_id,
    bool_or(@repeats_call(dead)) AS repeats_call,
    bool_or(dead.group_key IS NOT NULL) AS is_grouped
FROM dead
GROUP BY dead.fingerprint,
    dead.job_name,
    dead.further_error
ORDER BY count(*) DESC,
    dead.job_name
LIMIT %(limit)s::integer


-- observe/count_unexpected_deaths: count the dead jobs that list_dead_jobs would have to examine.
--
-- since  timestamptz  only jobs that died after this time
-- most   int          count only this many
--
-- Returns one row with the `count`.
-- Index   jobs_completed_unsuccessful, in every partition (or jobs_completed_fingerprint)
SELECT dead.count
FROM @count_up_to(
    %(most)s::integer,
    jobs_completed,
    jobs_completed.status = 'dead' AND jobs_completed.completed_at > %(since)s::timestamptz
        AND (jobs_completed.fingerprint < @expected() OR jobs_completed.fingerprint > @expected())
) AS dead


-- observe/count_dead_webhooks: count the customers' webhooks that list_dead_jobs leaves out.
--
-- since  timestamptz  only jobs that died after this time
-- most   int          count only this many
--
-- Returns one row with the `count`.
-- Index   jobs_completed_unsuccessful, in every partition
SELECT dead.count
FROM @count_up_to(
    %(most)s::integer,
    jobs_completed,
    jobs_completed.status = 'dead' AND jobs_completed.completed_at > %(since)s::timestamptz AND @is_customers_fault(jobs_completed)
) AS dead


-- observe/list_refused_jobs: count, by name, the unfinished jobs that workers requeued because they can't run them.
--
-- fingerprint  text         the prefix of the fingerprints of such attempts
-- since        timestamptz  only attempts that finished after this time
-- most         int          maximum number of attempts to read
-- limit        int          maximum number of names
--
-- Returns one row per name; see RefusedJobs for the columns.
-- Index   job_attempts_fingerprint, jobs_active_pkey

-- Loose index scan: from each such fingerprint to the next. They share `most` equally.
WITH RECURSIVE kinds AS (
    SELECT %(fingerprint)s::text AS fingerprint, 0 AS step
    UNION ALL
    SELECT next.fingerprint, kinds.step + 1
    FROM kinds
    CROSS JOIN LATERAL @next_value_if(job_attempts, fingerprint, kinds.fingerprint, job_attempts.finished_at > %(since)s::timestamptz) AS next
    WHERE starts_with(next.fingerprint, %(fingerprint)s::text)
        AND kinds.step < %(limit)s::integer
),
share AS (SELECT %(most)s::integer / greatest(max(kinds.step), 1) AS attempts FROM kinds),
refused AS (
    SELECT latest.job_id, latest.job_name, latest.error_class, latest.error_message, latest.finished_at,
        count(*) OVER (PARTITION BY kinds.fingerprint) >= (SELECT share.attempts FROM share) AS has_more
    FROM kinds
    CROSS JOIN LATERAL (
        SELECT attempt.job_id, attempt.job_name, attempt.error_class, attempt.error_message, attempt.finished_at
        FROM job_attempts AS attempt
        WHERE attempt.fingerprint = kinds.fingerprint
            AND attempt.finished_at > %(since)s::timestamptz
        ORDER BY attempt.finished_at DESC
        LIMIT (SELECT share.attempts FROM share)
    ) AS latest
)
SELECT job.job_name,
    coalesce((array_agg(refused.error_message ORDER BY refused.finished_at DESC))[1], '') AS reason,
    (array_agg(refused.error_class ORDER BY refused.finished_at DESC))[1] AS error_class,
    count(DISTINCT job.id)::integer AS jobs,
    @tenants_of(job) AS tenants,
    clock_timestamp() - min(coalesce(job.started_at, job.created_at)) AS age,
    bool_or(refused.has_more) AS has_more
FROM refused
JOIN jobs_active AS job ON job.id = refused.job_id
    -- Leave out a job that has been given another name since.
    AND job.job_name = refused.job_name
WHERE job.status IN ('retryable', 'pending')
GROUP BY job.job_name
ORDER BY count(DISTINCT job.id) DESC,
    job.job_name
LIMIT %(limit)s::integer


-- observe/read_error_groups: group recent failed attempts by fingerprint, those with dead jobs first.
--
-- since         timestamptz  only attempts that finished after this time
-- within        interval     the time from `since` until now
-- dead_since    timestamptz  only count jobs that died after this time; null for all
-- first_since   timestamptz  search for the first attempt from here, no later than `since`; null for all history
-- stored_names  text[]       only jobs with these names; null for all
-- tenants       bigint[]     only these tenants; null for all
-- most          int          count only this many of each group's latest attempts
-- bars          int          the number of time buckets in `trend`
-- limit         int          return only this many of the most frequent groups
-- skipped       int          the number of groups on earlier pages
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
    coalesce(buried.job_id, newest.job_id) AS job_id,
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
    SELECT count(*) AS count, max(bounded.id) AS job_id
    FROM (
        SELECT jobs_completed.id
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


-- observe/count_failed_jobs: count the distinct jobs behind the recent failed attempts of each fingerprint.
--
-- fingerprints  text[]       the error groups
-- since         timestamptz  only attempts that finished after this time
-- stored_names  text[]       only jobs with these names; null for all
-- tenants       bigint[]     only these tenants; null for all
-- most          int          read only this many of each group's latest attempts
--
-- This is separate from read_error_groups because it needs a sort, and the admin does not show the number.
--
-- Returns the number of jobs for each fingerprint, in the order of `fingerprints`.
-- Index   job_attempts_fingerprint, in every partition
SELECT counted.jobs
FROM unnest(%(fingerprints)s::text[]) WITH ORDINALITY AS wanted (fingerprint, position)
CROSS JOIN LATERAL (
    SELECT count(DISTINCT latest.job_id) AS jobs
    FROM (
        SELECT job_attempts.job_id
        @latest_errors(wanted.fingerprint)
        LIMIT (SELECT %(most)s::integer)
    ) AS latest
) AS counted
ORDER BY wanted.position


-- administer/mute_error: mute a kind of error, and record how many dead jobs it has caused so far.
--
-- fingerprint  text      identifies the kind of error
-- muted_by     text      the name of the user who mutes it
-- release      text      the current version of the code, or empty
-- within       interval  only count jobs that died this recently
--
-- Returns nothing.
-- Locks   the row of muted_errors, until commit.
-- Index   jobs_completed_fingerprint
INSERT INTO muted_errors (
    fingerprint,
    muted_at,
    muted_by,
    release,
    jobs
)
SELECT %(fingerprint)s::text,
    clock_timestamp(),
    %(muted_by)s::text,
    %(release)s::text,
    count(*)
FROM (
    SELECT
    FROM jobs_completed
    WHERE jobs_completed.fingerprint = %(fingerprint)s::text
        AND jobs_completed.status = 'dead'
        AND jobs_completed.completed_at > statement_timestamp() - %(within)s::interval
    LIMIT 10000
) AS dead
ON CONFLICT (fingerprint) DO UPDATE
SET muted_at = excluded.muted_at,
    muted_by = excluded.muted_by,
    release = excluded.release,
    jobs = excluded.jobs


-- administer/unmute_error: let a kind of error be reported as a problem again.
--
-- fingerprint  text  identifies the kind of error
--
-- Returns its `fingerprint`, if it was muted.
-- Locks   the row of muted_errors, until commit.
-- Index   the primary key
DELETE FROM muted_errors
WHERE muted_errors.fingerprint = %(fingerprint)s::text
RETURNING muted_errors.fingerprint


-- observe/list_muted_errors: list the error groups that were muted in this release.
--
-- release  text  the current release, or empty
--
-- Returns `fingerprint` and `jobs`, the number that had died with it in the day before it was muted.
SELECT muted_errors.fingerprint,
    muted_errors.jobs
FROM muted_errors
WHERE muted_errors.release = %(release)s::text
