-- observe/read_refused_webhooks: count the customers' webhooks that were published after the last delivery, and have failed.
--
-- name          text         the job that delivers webhooks
-- fingerprints  text[]       the errors to consider
-- since         timestamptz  only deliveries and failures after this time
-- min_age       interval     only events that are at least this old
-- most          int          read this many finished jobs, and this many attempts of each error
--
-- An event that was published before the last delivery says nothing: its receiver may have been abandoned long ago.
--
-- Returns one row; see RefusedWebhooks for the columns.
-- Index   jobs_completed_job and job_attempts_fingerprint, in every partition
WITH delivery AS (
    SELECT greatest(
        max(last.completed_at) FILTER (WHERE last.status = 'completed' AND own.id IS NULL),
        -- A delivery may be among the jobs that weren't read.
        CASE WHEN count(*) >= %(most)s::integer THEN min(last.completed_at) END,
        %(since)s::timestamptz
    ) AS at
    FROM @latest_ends(%(name)s::text, %(most)s::integer) AS last
    -- A delivery to the site's own service doesn't show that customers get theirs.
    LEFT JOIN LATERAL (
        SELECT past.id
        FROM jobs_completed AS past
        WHERE past.id = last.id
            AND past.completed_at = last.completed_at
            AND past.completed_at > %(since)s::timestamptz
            AND NOT past.meta -> 'data' ? 'pgjobs_for_customer'
        LIMIT 1
    ) AS own ON true
),
failed AS (
    SELECT attempt.job_id, kind.fingerprint
    FROM unnest(%(fingerprints)s::text[]) AS kind (fingerprint)
    CROSS JOIN LATERAL (
        SELECT job_attempts.job_id
        FROM job_attempts
        WHERE job_attempts.fingerprint = kind.fingerprint
            AND job_attempts.finished_at > %(since)s::timestamptz
            AND job_attempts.finished_at > (SELECT delivery.at FROM delivery)
        ORDER BY job_attempts.finished_at DESC
        LIMIT (SELECT %(most)s::integer)
    ) AS attempt
),
events AS (
    SELECT job.id, job.created_at, job.payload ->> 'host' AS host
    FROM jobs_active AS job
    WHERE job.id = ANY (ARRAY(SELECT failed.job_id FROM failed))
        AND @is_customers_fault(job)
    UNION ALL
    SELECT job.id, job.created_at, job.payload ->> 'host'
    FROM @finished_rows(ARRAY(SELECT DISTINCT failed.job_id FROM failed)) AS job
    WHERE job.status = 'dead'
        AND @is_customers_fault(job)
)
SELECT count(DISTINCT events.host)::integer AS hosts,
    statement_timestamp() - min(events.created_at) AS age,
    mode() WITHIN GROUP (ORDER BY failed.fingerprint) AS fingerprint
FROM events
JOIN failed ON failed.job_id = events.id
WHERE events.created_at > (SELECT delivery.at FROM delivery)
    AND events.created_at <= statement_timestamp() - %(min_age)s::interval
