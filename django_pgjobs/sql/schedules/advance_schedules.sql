-- advance_schedules: update schedules after their due times were handled, as the last step of firing.
--
-- ids             bigint[]       all arrays have one element per schedule
-- handled_until   timestamptz[]  the last scheduled time that was handled; null keeps the current value
-- next_run_at     timestamptz[]  when the schedule is due again
-- queued_slot_at  timestamptz[]  the scheduled time that waits for the previous job; null for none
-- job_ids         bigint[]       the last job enqueued; null keeps the current value
-- holder_ids      bigint[]       a duplicate for which a scheduled time was skipped, which health reports; null for none
-- problems        text[]         why it cannot be fired; empty if it can
-- now             timestamptz    null for the server's clock; only tests pass a value
--
-- last_slot_at never decreases, even if the clock is set back.
--
-- Returns nothing.
UPDATE cron_schedules
SET last_slot_at = greatest(cron_schedules.last_slot_at, moved.handled_until),
    next_run_at = moved.next_run_at,
    queued_slot_at = moved.queued_slot_at,
    last_job_id = coalesce(moved.job_id, moved.holder_id, cron_schedules.last_job_id),
    last_run_at = CASE
        WHEN moved.job_id IS NULL THEN cron_schedules.last_run_at
        ELSE coalesce(%(now)s::timestamptz, statement_timestamp())
    END,
    problem = moved.problem
FROM unnest(
    %(ids)s::bigint[],
    %(handled_until)s::timestamptz[],
    %(next_run_at)s::timestamptz[],
    %(queued_slot_at)s::timestamptz[],
    %(job_ids)s::bigint[],
    %(holder_ids)s::bigint[],
    %(problems)s::text[]
) AS moved (id, handled_until, next_run_at, queued_slot_at, job_id, holder_id, problem)
WHERE cron_schedules.id = moved.id
