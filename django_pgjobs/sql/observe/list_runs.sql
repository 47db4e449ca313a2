-- list_runs: list the latest runs of schedules, with the outcomes of their jobs.
--
-- schedule_ids  bigint[]
-- limit         int       per schedule; at least 1
--
-- Returns one row per run, the latest first; see RunRow for the columns.
-- The LIMIT stops the search of the history at the first partition that has the job.
-- Index   cron_runs_pkey, jobs_active_pkey, jobs_completed_pkey
SELECT run.schedule_id,
    run.slot_at,
    run.kind,
    run.job_id,
    coalesce(unfinished.status, finished.status)::text AS status,
    finished.took,
    finished.error_class
FROM unnest(%(schedule_ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT cron_runs.schedule_id,
        cron_runs.slot_at,
        cron_runs.recorded_at,
        cron_runs.kind,
        cron_runs.job_id
    FROM cron_runs
    WHERE cron_runs.schedule_id = wanted.id
    ORDER BY cron_runs.slot_at DESC
    LIMIT %(limit)s::integer
) AS run
LEFT JOIN LATERAL (
    SELECT jobs_active.status
    FROM jobs_active
    WHERE jobs_active.id = run.job_id
    LIMIT 1
) AS unfinished ON true
LEFT JOIN LATERAL (
    SELECT jobs_completed.status,
        jobs_completed.completed_at - jobs_completed.locked_at AS took,
        jobs_completed.error_class
    FROM jobs_completed
    WHERE jobs_completed.id = run.job_id
        AND jobs_completed.completed_at >= run.recorded_at
    LIMIT 1
) AS finished ON unfinished.status IS NULL
ORDER BY run.schedule_id,
    run.slot_at DESC
