-- read_usual_times: read how long jobs with the given names usually take.
--
-- names  text[]
-- most   int          read this many of the latest finished jobs per name
-- since  timestamptz  only jobs that finished after this time; null for all
--
-- Returns `job_name`, `median`, `longest` and `jobs` for each name that has completed jobs among them.
-- Index   jobs_completed_job, in every partition
SELECT asked.job_name,
    percentile_disc(0.5) WITHIN GROUP (ORDER BY recent.taken) AS median,
    max(recent.taken) AS longest,
    count(*)::integer AS jobs
FROM unnest(%(names)s::text[]) AS asked (job_name)
CROSS JOIN LATERAL (
    SELECT last.completed_at - last.locked_at AS taken
    FROM (
        SELECT jobs_completed.status,
            jobs_completed.completed_at,
            jobs_completed.locked_at
        FROM jobs_completed
        WHERE jobs_completed.job_name = asked.job_name
            AND (%(since)s::timestamptz IS NULL OR jobs_completed.completed_at > %(since)s::timestamptz)
        ORDER BY jobs_completed.id DESC
        LIMIT %(most)s::integer
    ) AS last
    WHERE last.status = 'completed'
        AND last.locked_at IS NOT NULL
) AS recent
GROUP BY asked.job_name
