-- list_skipped_schedules: list the schedules that keep being skipped because their last job is late.
--
-- skips   int       at least this many of the latest scheduled times were skipped
-- target  interval  the target of a queue that sets none
-- limit   int       at least 1
--
-- Returns one row per schedule; see SkippedSchedule for the columns. `skips` stops at 100.
-- Index   jobs_active_pkey, cron_runs_pkey
SELECT schedule.name,
    schedule.tenant_id,
    job.id AS job_id,
    skipped.count AS skips,
    statement_timestamp() - skipped.since AS age
FROM cron_schedules AS schedule
CROSS JOIN LATERAL (
    SELECT jobs_active.id
    FROM jobs_active
    LEFT JOIN queue_config ON queue_config.queue_name = jobs_active.queue_name
    WHERE jobs_active.id = schedule.last_job_id
        AND statement_timestamp() - least(jobs_active.scheduled_at, jobs_active.started_at)
            > coalesce(queue_config.target, %(target)s::interval)
    LIMIT 1
) AS job
CROSS JOIN LATERAL (
    SELECT count(*)::integer AS count, min(run.slot_at) AS since
    FROM (
        SELECT latest.slot_at, bool_and(latest.kind = 'skipped') OVER (ORDER BY latest.slot_at DESC) AS is_in_streak
        FROM (
            SELECT cron_runs.slot_at, cron_runs.kind
            FROM cron_runs
            WHERE cron_runs.schedule_id = schedule.id
                AND job.id IS NOT NULL
            ORDER BY cron_runs.slot_at DESC
            LIMIT 100
        ) AS latest
    ) AS run
    WHERE run.is_in_streak
) AS skipped
WHERE schedule.enabled
    AND schedule.removed_at IS NULL
    AND skipped.count >= %(skips)s::integer
ORDER BY skipped.since
LIMIT %(limit)s::integer
