-- list_scheduled_names: list the job names that active schedules enqueue.
--
-- limit  int  at least 1
--
-- Returns for each `job_name` the name of one `schedule`, how many `schedules` there are, and `is_declared`:
-- whether any of them comes from code.
SELECT cron_schedules.job_name,
    min(cron_schedules.name) AS schedule,
    count(*)::integer AS schedules,
    bool_or(cron_schedules.owner <> '') AS is_declared
FROM cron_schedules
WHERE cron_schedules.enabled
    AND cron_schedules.removed_at IS NULL
GROUP BY cron_schedules.job_name
ORDER BY cron_schedules.job_name
LIMIT %(limit)s::integer
