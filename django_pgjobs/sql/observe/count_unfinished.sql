-- count_unfinished: count the jobs that are neither pending nor running, by queue and status.
--
-- waiting  int  count up to this many waiting jobs, those due soonest
-- blocked  int  count up to this many blocked jobs
--
-- Returns `queue_name`, `status` and `jobs` for each combination that has jobs.
-- Index   jobs_active_waiting, jobs_active_held_by
SELECT counted.queue_name,
    counted.status::text AS status,
    count(*)::integer AS jobs
FROM (
    (
        SELECT jobs_active.queue_name,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
        ORDER BY jobs_active.scheduled_at
        LIMIT %(waiting)s::integer
    )
    UNION ALL
    (
        SELECT jobs_active.queue_name,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.held_by IS NOT NULL
        ORDER BY jobs_active.held_by
        LIMIT %(blocked)s::integer
    )
) AS counted
GROUP BY counted.queue_name,
    counted.status
ORDER BY counted.queue_name,
    counted.status
