-- list_long_runs: list the running jobs that may be hung, the longest running first.
--
-- target  interval  the target of a queue that sets none
-- limit   int       at least 1
--
-- A job is listed once it has run for half of its queue's target or of the default target, whichever is less.
--
-- Returns one row per job; see LongRun for the columns.
-- Index   jobs_active_running, job_cursors_pkey, pgjobs_steps_pkey
SELECT job.id,
    job.job_name,
    job.queue_name,
    job.tenant_id,
    job.locked_by AS worker_id,
    coalesce(job_workers.release, '') AS release,
    job.progress IS NOT NULL AS has_progress,
    statement_timestamp() - job.locked_at AS age,
    statement_timestamp() - greatest(
        job.locked_at,
        job.advanced_at,
        (SELECT saved.saved_at FROM job_cursors AS saved WHERE saved.job_id = job.id),
        (SELECT max(step.finished_at) FROM pgjobs_steps AS step WHERE step.job_id = job.id)
    ) AS idle_for,
    coalesce(queue_config.target, %(target)s::interval) AS target,
    count(*) OVER () > %(limit)s::integer AS has_more
FROM jobs_active AS job
LEFT JOIN queue_config ON queue_config.queue_name = job.queue_name
LEFT JOIN job_workers ON job_workers.worker_id = job.locked_by
WHERE @is_running(job)
    AND statement_timestamp() - job.locked_at > least(queue_config.target, %(target)s::interval) / 2
ORDER BY job.locked_at, job.id
LIMIT %(limit)s::integer
