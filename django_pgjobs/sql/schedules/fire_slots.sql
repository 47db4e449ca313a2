-- fire_slots: enqueue a job for each given time that has not fired before.
--
-- All arrays have one element per scheduled time, and the scheduled times of each schedule are in order:
-- schedule_ids      bigint[]
-- slots             timestamptz[]  the scheduled times; null for a manual run, which is due now
-- jitters           interval[]     how long to delay the job's start
-- @FIRED_ARRAYS
-- now               timestamptz    null for the server's clock; only tests pass a value
--
-- The caller has locked the schedules, and has checked that the idempotency keys are free.
--
-- Returns `schedule_id`, `job_id`, `queue_name` and `is_pending` of each scheduled time that fired.
-- Locks   only the new rows.
WITH given AS MATERIALIZED (
    SELECT slots.schedule_id,
        coalesce(
            slots.slot_at,
            %(now)s::timestamptz,
            statement_timestamp()
        ) AS slot_at,
        CASE WHEN slots.slot_at IS NULL THEN 'manual' ELSE 'slot' END AS kind,
        slots.jitter,
        slots.@FIRED,
        slots.position
    FROM unnest(
        %(schedule_ids)s::bigint[],
        %(slots)s::timestamptz[],
        %(jitters)s::interval[],
        @FIRED_ARRAYS
    ) WITH ORDINALITY AS slots (schedule_id, slot_at, jitter, @FIRED, position)
),
-- The unique key of cron_runs keeps two processes from firing the same scheduled time, whatever their clocks say.
recorded AS (
    INSERT INTO cron_runs (schedule_id, slot_at, recorded_at, job_id, kind)
    SELECT ordered.schedule_id,
        ordered.slot_at,
        coalesce(%(now)s::timestamptz, statement_timestamp()),
        nextval('jobs_id'),
        ordered.kind
    FROM (
        SELECT given.schedule_id,
            given.slot_at,
            given.kind
        FROM given
        ORDER BY given.position
    ) AS ordered
    ON CONFLICT (schedule_id, slot_at) DO NOTHING
    RETURNING cron_runs.schedule_id,
        cron_runs.slot_at,
        cron_runs.job_id
),
-- Options that the schedule does not set come from the job's definition.
enqueued AS (
    INSERT INTO jobs_active (
        id, job_name, tenant_id, payload, payload_version, queue_name, priority, max_attempts,
        @FIRED EXCLUDE (queue_name, priority, max_attempts),
        created_at, @queueing_columns()
    )
    SELECT recorded.job_id,
        cron_schedules.job_name,
        cron_schedules.tenant_id,
        cron_schedules.payload,
        cron_schedules.payload_version,
        coalesce(nullif(cron_schedules.queue_name, ''), given.queue_name),
        coalesce(cron_schedules.priority, given.priority),
        coalesce(cron_schedules.max_attempts, given.max_attempts),
        given.@FIRED EXCLUDE (queue_name, priority, max_attempts),
        statement_timestamp(),
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        given.slot_at + given.jitter,
        given.slot_at + given.jitter + cron_schedules.expires,
        CASE
            WHEN given.slot_at + given.jitter > coalesce(%(now)s::timestamptz, statement_timestamp())
                THEN 'scheduled'
            ELSE 'pending'
        END::job_status,
        @priority_worth(coalesce(nullif(cron_schedules.queue_name, ''), given.queue_name))
    FROM recorded
    JOIN given ON given.schedule_id = recorded.schedule_id
        AND given.slot_at = recorded.slot_at
    JOIN cron_schedules ON cron_schedules.id = recorded.schedule_id
    RETURNING jobs_active.id,
        jobs_active.queue_name,
        jobs_active.status
)
SELECT recorded.schedule_id,
    recorded.job_id,
    enqueued.queue_name,
    enqueued.status = 'pending' AS is_pending
FROM recorded
JOIN enqueued ON enqueued.id = recorded.job_id
ORDER BY recorded.job_id
