-- fire_slots: enqueue a job for each given time that has not fired before.
--
-- All arrays have one element per scheduled time, and the scheduled times of each schedule are in order:
-- schedule_ids      bigint[]
-- slots             timestamptz[]  the scheduled times; null for a manual run, which is due now
-- jitters           interval[]     how long to delay the job's start
-- queues            text[]         used if the schedule sets none
-- priorities        smallint[]     likewise
-- max_attempts      int[]          likewise
-- group_keys        text[]
-- idempotency_keys  text[]         the caller has checked that they are free
-- metas             jsonb[]
-- now               timestamptz    null for the server's clock; only tests pass a value
--
-- The caller has locked the schedules.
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
        slots.queue_name,
        slots.priority,
        slots.max_attempts,
        slots.group_key,
        slots.idempotency_key,
        slots.meta,
        slots.position
    FROM unnest(
        %(schedule_ids)s::bigint[],
        %(slots)s::timestamptz[],
        %(jitters)s::interval[],
        %(queues)s::text[],
        %(priorities)s::smallint[],
        %(max_attempts)s::integer[],
        %(group_keys)s::text[],
        %(idempotency_keys)s::text[],
        %(metas)s::jsonb[]
    ) WITH ORDINALITY AS slots (
        schedule_id,
        slot_at,
        jitter,
        queue_name,
        priority,
        max_attempts,
        group_key,
        idempotency_key,
        meta,
        position
    )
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
    INSERT INTO jobs_active (id, @new_job_columns())
    SELECT recorded.job_id,
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        cron_schedules.tenant_id,
        statement_timestamp(),
        given.slot_at + given.jitter,
        given.slot_at + given.jitter + cron_schedules.expires,
        CASE
            WHEN given.slot_at + given.jitter > coalesce(%(now)s::timestamptz, statement_timestamp())
                THEN 'scheduled'
            ELSE 'pending'
        END::job_status,
        coalesce(cron_schedules.max_attempts, given.max_attempts),
        coalesce(cron_schedules.priority, given.priority),
        @priority_worth(coalesce(nullif(cron_schedules.queue_name, ''), given.queue_name)),
        cron_schedules.payload_version,
        cron_schedules.job_name,
        coalesce(nullif(cron_schedules.queue_name, ''), given.queue_name),
        given.idempotency_key,
        given.group_key,
        cron_schedules.payload,
        given.meta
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
