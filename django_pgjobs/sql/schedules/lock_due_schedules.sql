-- lock_due_schedules: lock and return the schedules that have a due time.
--
-- limit  int          at least 1
-- now    timestamptz  null for the server's clock; only tests pass a value
--
-- The first step of firing. The same transaction then fires the scheduled times and advances the schedules.
--
-- Returns the columns that decide what is due, and the server's `now`.
-- Locks   cron_schedules rows, SKIP LOCKED, until commit.
-- Index   cron_schedules_due, cron_schedules_queued
SELECT cron_schedules.id,
    cron_schedules.name,
    cron_schedules.job_name,
    cron_schedules.payload::text AS payload,
    cron_schedules.cron_expression,
    cron_schedules.timezone,
    cron_schedules.catch_up,
    cron_schedules.catch_up_limit,
    cron_schedules.overlap,
    cron_schedules.jitter,
    greatest(cron_schedules.active_since, cron_schedules.last_slot_at) AS handled_until,
    cron_schedules.queued_slot_at,
    cron_schedules.last_job_id,
    coalesce(%(now)s::timestamptz, clock_timestamp()) AS now
FROM cron_schedules
WHERE @is_schedule_due(cron_schedules, coalesce(%(now)s::timestamptz, statement_timestamp()))
ORDER BY cron_schedules.next_run_at
LIMIT %(limit)s::integer
FOR NO KEY UPDATE OF cron_schedules SKIP LOCKED
