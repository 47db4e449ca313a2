-- schedules/lock_due_schedules: lock and return the schedules that have a due time.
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
    coalesce(%(now)s::timestamptz, clock_timestamp()) AS now,
    cron_schedules.tenant_id,
    cron_schedules.start_at,
    cron_schedules.end_at,
    cron_schedules.missed_slots::text AS missed_slots,
    cron_schedules.active_since
FROM cron_schedules
WHERE @is_schedule_due(cron_schedules, coalesce(%(now)s::timestamptz, statement_timestamp()))
ORDER BY cron_schedules.next_run_at
LIMIT %(limit)s::integer
FOR NO KEY UPDATE OF cron_schedules SKIP LOCKED


-- schedules/list_unfinished_jobs: find which of the given jobs have neither finished nor expired.
--
-- ids  bigint[]     the jobs; at least one
-- now  timestamptz  null for the server's clock; only tests pass a value
--
-- The second step of firing. It is a separate statement because its snapshot must be taken after the
-- schedules were locked.
--
-- Returns `id` of each unfinished job.
-- Index   the primary key
SELECT jobs_active.id
FROM jobs_active
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
    AND NOT @is_too_late(jobs_active, coalesce(%(now)s::timestamptz, statement_timestamp()))


-- schedules/find_held_slots: find the scheduled times that must not fire because an unfinished job holds their key.
--
-- schedule_ids      bigint[]
-- idempotency_keys  text[]    one for each schedule id; null for a job without a key
-- aliases           jsonb     see names_of
--
-- Returns the 1-based `position` of each, and the `job_id` that holds the key.
-- Index   jobs_active_idempotency
SELECT slots.position,
    unfinished.id AS job_id
FROM unnest(
    %(schedule_ids)s::bigint[],
    %(idempotency_keys)s::text[]
) WITH ORDINALITY AS slots (schedule_id, idempotency_key, position)
JOIN cron_schedules ON cron_schedules.id = slots.schedule_id
CROSS JOIN unnest(@names_of(cron_schedules.job_name, %(aliases)s::jsonb)) AS known (name)
CROSS JOIN LATERAL @unfinished_holder(cron_schedules.tenant_id, known.name, slots.idempotency_key) AS unfinished


-- schedules/find_expired_slots: find the expired jobs that still have the keys of scheduled times in the unique index.
--
-- schedule_ids      bigint[]
-- idempotency_keys  text[]    one for each schedule id; null for a job without a key
--
-- Returns `id` of each.
-- Index   jobs_active_idempotency
SELECT entry.id
FROM unnest(%(schedule_ids)s::bigint[], %(idempotency_keys)s::text[]) AS slots (schedule_id, key)
JOIN cron_schedules ON cron_schedules.id = slots.schedule_id
CROSS JOIN LATERAL @index_entry(cron_schedules.tenant_id, cron_schedules.job_name, slots.key) AS entry
WHERE entry.is_expired


-- schedules/fire_slots: enqueue a job for each given time that has not fired before.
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
        id, job_name, tenant_id, payload, payload_version, queue_name, priority, max_attempts, meta,
        @FIRED EXCLUDE (queue_name, priority, max_attempts, meta),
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
        given.meta || jsonb_strip_nulls(jsonb_build_object(
            'tenant_key', cron_schedules.tenant_key,
            -- Read through the row, so that a manual run works on the previous release's schema.
            'key_order', CASE WHEN cron_schedules.owner = '' THEN to_jsonb(cron_schedules) -> 'key_order' END,
            'expires_in', CASE WHEN @has_key(given) THEN extract(epoch FROM cron_schedules.expires)::float8 END,
            'exclusive', CASE WHEN cron_schedules.overlap <> 'allow' OR cron_schedules.one_at_a_time THEN cron_schedules.id END
        )),
        given.@FIRED EXCLUDE (queue_name, priority, max_attempts, meta),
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


-- schedules/skip_slots: record scheduled times that are skipped because a job of their schedule is unfinished.
--
-- schedule_ids  bigint[]       one element per scheduled time
-- slots         timestamptz[]  the scheduled times
-- now           timestamptz    null for the server's clock; only tests pass a value
--
-- Returns nothing.
INSERT INTO cron_runs (
    schedule_id,
    slot_at,
    recorded_at,
    kind
)
SELECT skipped.schedule_id,
    skipped.slot_at,
    coalesce(%(now)s::timestamptz, statement_timestamp()),
    'skipped'
FROM unnest(
    %(schedule_ids)s::bigint[],
    %(slots)s::timestamptz[]
) AS skipped (schedule_id, slot_at)
ON CONFLICT (schedule_id, slot_at) DO NOTHING


-- schedules/interrupt_backoffs: give an extra try to the jobs in a default backoff that keep their schedules from firing.
--
-- ids      bigint[]
-- due_ats  timestamptz[]  for each, the scheduled time plus its jitter
-- now      timestamptz    null for the server's clock; only tests pass a value
--
-- The extra try reuses the last attempt's number, and end_attempts resumes the backoff if it fails. So the job dies no
-- sooner than it otherwise would, and at most one try later. Only end_attempts knows whether a backoff is the default
-- one, so it marks those jobs with `default_backoff`.
--
-- Returns `queue_name` of each job that is now pending.
-- Locks   jobs_active rows, SKIP LOCKED, until commit. A locked job gets its try at the next scheduled time.
-- Index   jobs_active_pkey
WITH waiting AS MATERIALIZED (
    SELECT job.id,
        greatest(given.due_at, clock.now) AS due_at,
        given.due_at <= clock.now AS is_due
    FROM (SELECT coalesce(%(now)s::timestamptz, statement_timestamp()) AS now) AS clock
    CROSS JOIN unnest(%(ids)s::bigint[], %(due_ats)s::timestamptz[]) AS given (id, due_at)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = given.id
            AND @has_status(jobs_active, 'failed')
            AND jobs_active.meta -> 'default_backoff' = to_jsonb(jobs_active.claims)
            AND jobs_active.scheduled_at > greatest(given.due_at, clock.now)
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
interrupted AS (
    UPDATE jobs_active
    SET status = CASE WHEN waiting.is_due THEN 'pending' ELSE 'retryable' END::job_status,
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
        attempt = greatest(jobs_active.attempt - 1, 0),
        scheduled_at = waiting.due_at,
        meta = jobs_active.meta || jsonb_build_object('backoff_left', extract(epoch FROM jobs_active.scheduled_at - waiting.due_at))
    FROM waiting
    WHERE @has_id(jobs_active, waiting.id)
    RETURNING jobs_active.queue_name,
        waiting.is_due
)
SELECT interrupted.queue_name
FROM interrupted
WHERE interrupted.is_due


-- schedules/advance_schedules: update schedules after their due times were handled, as the last step of firing.
--
-- ids             bigint[]       all arrays have one element per schedule
-- handled_until   timestamptz[]  the last scheduled time that was handled; null keeps the current value
-- next_run_at     timestamptz[]  when the schedule is due again
-- queued_slot_at  timestamptz[]  the scheduled time that waits for the previous job; null for none
-- job_ids         bigint[]       the last job enqueued; null keeps the current value
-- holder_ids      bigint[]       a duplicate for which a scheduled time was skipped, which health reports; null for none
-- missed_slots    text[]         the missed times that have not been passed to a job yet, as JSON; null for none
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
    missed_slots = moved.missed_slots::jsonb,
    problem = moved.problem
FROM unnest(
    %(ids)s::bigint[],
    %(handled_until)s::timestamptz[],
    %(next_run_at)s::timestamptz[],
    %(queued_slot_at)s::timestamptz[],
    %(job_ids)s::bigint[],
    %(holder_ids)s::bigint[],
    %(missed_slots)s::text[],
    %(problems)s::text[]
) AS moved (id, handled_until, next_run_at, queued_slot_at, job_id, holder_id, missed_slots, problem)
WHERE cron_schedules.id = moved.id


-- schedules/may_set_key_order: check whether the column key_order exists, and this role may write it.
--
-- Returns one boolean, or no row before the column's migration.
-- Locks   nothing.
SELECT has_column_privilege(pg_attribute.attrelid, pg_attribute.attnum, 'UPDATE') AS may_set
FROM pg_attribute
WHERE pg_attribute.attrelid = 'cron_schedules'::regclass
    AND pg_attribute.attname = 'key_order'


-- schedules/set_key_order: store the order of the dict keys in a schedule's payload.
--
-- id         bigint
-- key_order  text    null if jsonb keeps it
--
-- Returns nothing.
-- Locks   the schedule until commit, if the order changes.
-- Index   cron_schedules_pkey
UPDATE cron_schedules
SET key_order = %(key_order)s::text
WHERE cron_schedules.id = %(id)s::bigint
    AND cron_schedules.key_order IS DISTINCT FROM %(key_order)s::text


-- schedules/set_tenant_key: store the key of a schedule's tenant.
--
-- name       text
-- tenant_id  bigint
-- key        text    prefixed with its type
--
-- Returns nothing.
-- Locks   the schedule until commit, if its key changes.
-- Index   cron_schedules_name
UPDATE cron_schedules
SET tenant_key = %(key)s::text
WHERE cron_schedules.name = %(name)s::text
    AND cron_schedules.tenant_id = %(tenant_id)s::bigint
    AND cron_schedules.tenant_key IS DISTINCT FROM %(key)s::text
    -- If the caller gave only the tenant's id, keep the stored key, of which that id is the hash.
    AND (cron_schedules.tenant_key IS NULL OR %(key)s::text <> cron_schedules.tenant_id::text)


-- schedules/erase_tenant_keys: remove some tenants' keys from their schedules, which go on firing.
--
-- keys     text[]    without their types, in any case
-- tenants  bigint[]  only the schedules of these; null for all
--
-- Returns nothing.
-- Locks   those schedules, until commit.
UPDATE cron_schedules
SET tenant_key = NULL
FROM unnest(%(keys)s::text[]) AS erased (key)
WHERE lower(substring(cron_schedules.tenant_key FROM ':(.*)')) = lower(erased.key)
    AND (%(tenants)s::bigint[] IS NULL OR cron_schedules.tenant_id = ANY (%(tenants)s::bigint[]))


-- schedules/prune_slots: delete up to `limit` records of old scheduled times.
--
-- retention  interval
-- limit      int          at least 1
-- now        timestamptz  null for the server's clock; only tests pass a value
--
-- These scheduled times cannot fire again, because each schedule stores the last scheduled time that was handled.
--
-- Returns `slot_at` of each.
-- Locks   cron_runs rows, SKIP LOCKED, until commit.
-- Index   cron_runs_recorded
@prune_before(cron_runs, recorded_at, coalesce(%(now)s::timestamptz, statement_timestamp()) - %(retention)s::interval)
RETURNING slot_at


-- schedules/list_unplanned_schedules: find which of the given schedules have no next time yet.
--
-- ids  bigint[]  the schedules; at least one
--
-- Returns `id`, the columns that decide when each is first due, and the server's `now`.
-- Index   the primary key
SELECT cron_schedules.id,
    cron_schedules.cron_expression,
    cron_schedules.timezone,
    greatest(cron_schedules.active_since, cron_schedules.last_slot_at) AS handled_until,
    statement_timestamp() AS now,
    cron_schedules.start_at,
    cron_schedules.end_at
FROM cron_schedules
WHERE cron_schedules.id = ANY (%(ids)s::bigint[])
    AND cron_schedules.next_run_at IS NULL


-- observe/list_late_schedules: list the schedules that are overdue or cannot fire.
--
-- late_after  interval     measured from the scheduled time
-- limit       int          at least 1
-- now         timestamptz  null for the server's clock; only tests pass a value
--
-- Returns `id`, `name`, `tenant_id`, `due_at` (when it should have been handled), `late_by` and
-- `problem` of each, the most overdue first.
SELECT cron_schedules.id,
    cron_schedules.name,
    cron_schedules.tenant_id,
    coalesce(cron_schedules.next_run_at, cron_schedules.active_since) AS due_at,
    greatest(
        interval '0',
        coalesce(%(now)s::timestamptz, statement_timestamp())
            - coalesce(cron_schedules.next_run_at, cron_schedules.active_since)
    ) AS late_by,
    cron_schedules.problem
FROM cron_schedules
WHERE cron_schedules.enabled
    AND cron_schedules.removed_at IS NULL
    AND (
        cron_schedules.problem <> ''
        OR coalesce(cron_schedules.next_run_at, cron_schedules.active_since)
            < coalesce(%(now)s::timestamptz, statement_timestamp()) - %(late_after)s::interval
    )
ORDER BY due_at
LIMIT %(limit)s::integer
