-- list_failures: group recent failed attempts by error and job name, with the jobs that are still being retried.
--
-- since     timestamptz  only attempts that finished after this time
-- most      int          read only this many of each error's latest attempts
-- limit     int          maximum number of errors
-- target    interval     the target of a queue that sets none
-- tenants   bigint[]     only these tenants' attempts; null for all
-- examined  int          look for those among this many of each error's latest attempts
--
-- Returns one row per error and job name; see Failures for the columns.
-- Index   job_attempts_fingerprint, jobs_completed_job, in every partition, jobs_active_pkey and pgjobs_steps_pkey

-- Loose index scan: from each fingerprint to the next.
WITH RECURSIVE kinds AS (
    SELECT '' AS fingerprint, 0 AS step
    UNION ALL
    SELECT next.fingerprint, kinds.step + 1
    FROM kinds
    CROSS JOIN LATERAL @next_value_if(job_attempts, fingerprint, kinds.fingerprint, job_attempts.finished_at > %(since)s::timestamptz) AS next
    WHERE kinds.step < %(limit)s::integer
),
grouped AS MATERIALIZED (
    SELECT kinds.fingerprint,
        attempt.job_name,
        max(attempt.finished_at) AS last_at,
        array_agg(attempt.finished_at) AS times,
        count(job.id)::integer AS jobs,
        sum(count(*)) OVER (PARTITION BY kinds.fingerprint) >= %(most)s::integer AS has_more,
        count(DISTINCT nullif(job.tenant_id, 0))::integer AS tenants,
        coalesce(max(attempt.attempt) FILTER (WHERE job.id IS NOT NULL), 0) AS attempts,
        min(job.started_at) AS started_at,
        min(job.queue_name) AS queue_name
    FROM kinds
    CROSS JOIN LATERAL (
        SELECT latest.job_id, latest.job_name, latest.generation, latest.attempt, latest.outcome, latest.finished_at
        FROM (
            SELECT job_attempts.job_id,
                job_attempts.tenant_id,
                job_attempts.job_name,
                job_attempts.generation,
                job_attempts.attempt,
                job_attempts.outcome,
                job_attempts.finished_at
            FROM job_attempts
            WHERE job_attempts.fingerprint = kinds.fingerprint
                AND job_attempts.finished_at > %(since)s::timestamptz
            ORDER BY job_attempts.finished_at DESC
            -- The subquery hides the value from the planner, which would sort a whole day's attempts per group.
            LIMIT (SELECT %(examined)s::integer)
        ) AS latest
        WHERE @is_of_tenants(latest)
        ORDER BY latest.finished_at DESC
        LIMIT (SELECT %(most)s::integer)
    ) AS attempt
    -- A job counts for the error of its latest failure only.
    LEFT JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.tenant_id,
            greatest(jobs_active.started_at, steps.finished_at) AS started_at,
            jobs_active.queue_name
        FROM jobs_active
        -- Attempts count from the latest finished step.
        CROSS JOIN LATERAL (
            SELECT max(step.finished_at) AS finished_at FROM pgjobs_steps AS step WHERE step.job_id = jobs_active.id
        ) AS steps
        WHERE jobs_active.id = attempt.job_id
            AND attempt.finished_at >= coalesce(steps.finished_at, '-infinity')
            AND jobs_active.generation = attempt.generation
            AND jobs_active.attempt - (jobs_active.status = 'running')::integer = attempt.attempt
            AND jobs_active.status <> 'retryable'
            AND attempt.outcome IN ('failed', 'timeout', 'lost')
        LIMIT 1
    ) AS job ON true
    GROUP BY kinds.fingerprint, attempt.job_name
)
SELECT grouped.fingerprint,
    grouped.job_name,
    newest.error_class,
    coalesce(substr(newest.error_message, 1, 300), '') AS message,
    newest.release,
    grouped.jobs,
    grouped.has_more OR (%(tenants)s::bigint[] IS NOT NULL AND grouped.jobs > 0 AND EXISTS (
        SELECT
        FROM job_attempts
        WHERE job_attempts.fingerprint = grouped.fingerprint
            AND job_attempts.finished_at > %(since)s::timestamptz
        ORDER BY job_attempts.finished_at DESC
        OFFSET (SELECT %(examined)s::integer)
    )) AS has_more,
    grouped.tenants,
    grouped.attempts,
    (SELECT count(*) FROM unnest(grouped.times) AS failed (at) WHERE failed.at > coalesce(success.at, '-infinity'))::integer AS streak,
    statement_timestamp() - grouped.last_at AS last_age,
    coalesce(statement_timestamp() - grouped.started_at, interval '0') AS age,
    statement_timestamp() - success.at AS success_age,
    coalesce(queue_config.target, %(target)s::interval) AS target
FROM grouped
CROSS JOIN LATERAL (
    SELECT job_attempts.error_class, job_attempts.error_message, job_attempts.release
    FROM job_attempts
    WHERE job_attempts.fingerprint = grouped.fingerprint
        AND job_attempts.finished_at > %(since)s::timestamptz
        AND job_attempts.finished_at = grouped.last_at
        AND job_attempts.job_name = grouped.job_name
        AND @is_of_tenants(job_attempts)
    LIMIT 1
) AS newest
CROSS JOIN LATERAL (
    SELECT max(last.completed_at) FILTER (WHERE last.status = 'completed') AS at
    FROM (
        SELECT jobs_completed.status, jobs_completed.completed_at
        FROM jobs_completed
        WHERE jobs_completed.job_name = grouped.job_name
            AND jobs_completed.completed_at > %(since)s::timestamptz
            AND grouped.jobs > 0
        ORDER BY jobs_completed.id DESC
        LIMIT 50
    ) AS last
) AS success
LEFT JOIN queue_config ON queue_config.queue_name = grouped.queue_name
ORDER BY grouped.jobs DESC, grouped.last_at DESC
