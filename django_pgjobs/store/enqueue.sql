-- enqueue/enqueue_job: write one job in the caller's transaction.
--
-- @ENQUEUED_PARAMETERS
-- scheduled_at     timestamptz  null for delay from now
-- delay            interval     null for none; ignored where scheduled_at is given
-- expires_at       timestamptz  null for expires_in
-- expires_in       interval     null for never; counted from the scheduled time
-- key_gate         text         of the idempotency key
--
-- Returns `id` and `created_at`, or no row when an unfinished job of this tenant and name holds
-- the key or may share it. Waits for a transaction that has written the same key and is still open.
-- Locks   only the new row.
INSERT INTO jobs_active (@ENQUEUED, created_at, @queueing_columns())
SELECT @ENQUEUED_PARAMETERS,
    statement_timestamp(),
    (SELECT jobs_epoch.last_value FROM jobs_epoch),
    due.scheduled_at,
    coalesce(%(expires_at)s::timestamptz, due.scheduled_at + %(expires_in)s::interval),
    CASE WHEN due.scheduled_at > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
    @priority_worth(%(queue)s::text)
FROM (SELECT @start_time(%(scheduled_at)s::timestamptz, %(delay)s::interval) AS scheduled_at) AS due
WHERE %(key_gate)s::text IS NULL
    OR NOT EXISTS (SELECT FROM job_places WHERE job_places.gate = %(key_gate)s::text)
ON CONFLICT (tenant_id, job_name, idempotency_key) WHERE idempotency_key IS NOT NULL DO NOTHING
RETURNING id,
    created_at


-- enqueue/enqueue_plain_job: write one job that is due at once and has no optional column but meta, with a cached plan.
--
-- A test compares the call with the function. The parameters are as in enqueue_job.
-- job_name         text
-- queue            text
-- tenant_id        bigint
-- payload          jsonb
-- payload_version  smallint
-- max_attempts     integer
-- meta             jsonb
--
-- For the common case, this takes a fifth less CPU time than enqueue_job_and_wake.
--
-- Returns `id` and `created_at`.
-- Locks   only the new row.
SELECT pgjobs_insert_plain_job_97109e23(
    statement_timestamp(), %(job_name)s::text, %(queue)s::text, %(tenant_id)s::bigint, %(payload)s::jsonb,
    %(payload_version)s::smallint, %(max_attempts)s::integer, %(meta)s::jsonb
) AS id, statement_timestamp() AS created_at
-- Locks nothing, but tells a read/write-splitting proxy that this is a write.
FOR UPDATE


-- enqueue/enqueue_job_and_wake: run enqueue_job, assign_positions and wake_workers, with cached plans.
--
-- A test compares the call with the function. The parameters are those of enqueue_job and wake_workers.
-- job_name         text
-- tenant_id        bigint
-- queue            text
-- priority         smallint
-- max_attempts     integer
-- payload          jsonb
-- payload_version  smallint
-- meta             jsonb
-- group_key        text
-- idempotency_key  text
-- expires_at       timestamptz
-- expires_in       interval
-- scheduled_at     timestamptz
-- delay            interval
-- key_gate         text
-- count            integer
--
-- Returns `id` (null if the key is taken), `created_at`, and how many workers were `notified` (null if the statement
-- didn't try to wake any).
-- Locks   only the new rows.
SELECT job._id AS id, statement_timestamp() AS created_at, job._notified AS notified
FROM pgjobs_insert_job_a0d10323(
    statement_timestamp(), %(job_name)s::text, %(tenant_id)s::bigint, %(queue)s::text, %(priority)s::smallint,
    %(max_attempts)s::integer, %(payload)s::jsonb, %(payload_version)s::smallint, %(meta)s::jsonb, %(group_key)s::text,
    %(idempotency_key)s::text, %(expires_at)s::timestamptz, %(expires_in)s::interval, %(scheduled_at)s::timestamptz,
    %(delay)s::interval, %(key_gate)s::text, %(count)s::integer
) AS job
-- Locks nothing, but tells a read/write-splitting proxy that this is a write.
FOR UPDATE


-- enqueue/enqueue_jobs: write many jobs in the caller's transaction, in one statement.
--
-- ids               bigint[]  from reserve_ids; null, or a null element, for new ones
--
-- Arrays of one length, an element for each job, as in enqueue_job:
-- @ENQUEUED_ARRAYS
-- scheduled_at_array  timestamptz[]
-- delay_array         interval[]
-- expires_at_array    timestamptz[]
-- expires_in_array    interval[]
--
-- Returns `position` (from 1) and `id` of each job written. A position is missing when an
-- unfinished job, or an earlier one of the same call, holds its key.
-- Locks   only the new rows.

-- Ids ascend with the position, so among jobs with the same due time, the first one given is claimed first. This works
-- because PostgreSQL calls a volatile function in the select list only after it has sorted the rows.
WITH given AS MATERIALIZED (
    SELECT coalesce(jobs.id, nextval('jobs_id')) AS id,
        jobs.@ENQUEUED,
        @start_time(jobs.scheduled_at, jobs.delay) AS scheduled_at,
        jobs.expires_at,
        jobs.expires_in,
        jobs.position
    FROM unnest(
        %(ids)s::bigint[],
        @ENQUEUED_ARRAYS,
        %(scheduled_at_array)s::timestamptz[],
        %(delay_array)s::interval[],
        %(expires_at_array)s::timestamptz[],
        %(expires_in_array)s::interval[]
    ) WITH ORDINALITY AS jobs (id, @ENQUEUED, scheduled_at, delay, expires_at, expires_in, position)
    ORDER BY jobs.position
),
written AS (
    INSERT INTO jobs_active (id, @ENQUEUED, created_at, @queueing_columns())
    SELECT given.id,
        given.@ENQUEUED,
        statement_timestamp(),
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        given.scheduled_at,
        coalesce(given.expires_at, given.scheduled_at + given.expires_in),
        CASE WHEN given.scheduled_at > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
        @priority_worth(given.queue_name)
    FROM given
    -- Lock ordering: two calls with common keys wait for each other instead of deadlocking. Callers
    -- that need several statements must follow this order too.
    ORDER BY @key_lock_order(given),
        given.position
    ON CONFLICT (tenant_id, job_name, idempotency_key) WHERE idempotency_key IS NOT NULL DO NOTHING
    RETURNING id
)
SELECT given.position,
    written.id
FROM written
JOIN given ON given.id = written.id


-- enqueue/find_unfinished: find the jobs that have some keys in the unique index.
--
-- tenant_ids        bigint[]
-- job_names         text[]
-- idempotency_keys  text[]    of the same length
-- unless_gate       text      the gate of a key: find nothing if a job shares that key outside the index, or if
--                             the holder is the child of a workflow (see record_needs); null to skip both checks
--
-- Returns `position` (from 1), `id` and `may_be_outgoing`; nothing for a key that no unfinished job holds.
-- Index   jobs_active_idempotency, jobs_active_pkey
SELECT wanted.position,
    unfinished.id,
    @may_be_outgoing(unfinished.id) AS may_be_outgoing
FROM unnest(
    %(tenant_ids)s::bigint[],
    %(job_names)s::text[],
    %(idempotency_keys)s::text[]
) WITH ORDINALITY AS wanted (tenant_id, job_name, idempotency_key, position)
CROSS JOIN LATERAL @indexed_holder(wanted.tenant_id, wanted.job_name, wanted.idempotency_key) AS unfinished
WHERE NOT EXISTS (SELECT FROM job_places WHERE job_places.gate = %(unless_gate)s::text)
    AND (%(unless_gate)s::text IS NULL OR unfinished.meta -> 'workflows' IS NULL)


-- enqueue/reserve_ids: reserve ids for rows that a client writes with COPY, and read the values that an INSERT would.
--
-- count  int  how many ids to reserve
--
-- Returns `ids` in ascending order; `epoch`; the server's clock in `microseconds` since 1970, because a
-- timestamptz is loaded as a naive datetime if USE_TZ is false; `aging_queues`, whose priorities age,
-- with the `priority_worth` of each in milliseconds; and `has_row_security`, which rules out COPY.
-- Locks   jobs_active in the mode of any writer, until commit.

-- Writes nothing, but locks the table before the epoch is read, as every writer does: see
-- list_writers.
WITH no_job AS (
    INSERT INTO jobs_active (id)
    SELECT 0
    WHERE false
)
SELECT ARRAY(SELECT nextval('jobs_id') FROM generate_series(1, %(count)s::integer)) AS ids,
    jobs_epoch.last_value AS epoch,
    (extract(epoch FROM statement_timestamp()) * 1000000)::bigint AS microseconds,
    aging.aging_queues,
    aging.priority_worth,
    row_security_active('jobs_active') AS has_row_security
FROM jobs_epoch
CROSS JOIN (
    SELECT array_agg(queue_config.queue_name) AS aging_queues,
        array_agg((extract(epoch FROM queue_config.priority_aging) * 1000)::bigint) AS priority_worth
    FROM queue_config
    WHERE queue_config.priority_aging IS NOT NULL
) AS aging


-- enqueue/wake_workers: notify some idle workers when the caller's transaction commits.
--
-- queue  text  the notification's payload: a worker with many queues claims from this one first
-- count  int   the most workers to notify
--
-- A notification may be lost, since polling finds the jobs too. But it must never fail the caller's
-- transaction, as NOTIFY does when the server's notification queue is full.
--
-- Returns how many workers were notified.
SELECT count(pg_notify(idle.channel, %(queue)s::text)) AS notified
FROM (
    SELECT job_workers.channel
    FROM job_workers
    WHERE %(queue)s::text = ANY (job_workers.idle_queues)
        AND job_workers.channel IS NOT NULL
        -- A worker that crashed is still marked idle.
        AND job_workers.heartbeat_at > clock_timestamp() - interval '10 minutes'
    ORDER BY random()
    LIMIT %(count)s::integer
) AS idle
-- Stop notifying once the server's notification queue is half full, as when a listener stays in a transaction. The
-- other half is headroom for sessions that notify between now and the commit.
WHERE pg_notification_queue_usage() < 0.5


-- enqueue/store_declarations: store the options that the code declares for each job name.
--
-- declarations  jsonb  an array of rows of pgjobs_declarations
--
-- Other names keep their rows, because another codebase or release may declare them.
--
-- Returns nothing.
-- Locks   the rows that change, waiting, in the order of their names, until commit.
-- Index   pgjobs_declarations_pkey
INSERT INTO pgjobs_declarations (job_name, queue_name, priority, max_attempts, payload_version, unique_for, unique_by, group_by, key_defaults, tenant_by)
SELECT job_name, queue_name, priority, max_attempts, payload_version, unique_for, unique_by, group_by, key_defaults, tenant_by
FROM jsonb_populate_recordset(NULL::pgjobs_declarations, %(declarations)s::jsonb) AS given
WHERE NOT EXISTS (SELECT FROM pgjobs_declarations AS known WHERE known.job_name = given.job_name AND known = given)
ORDER BY job_name
ON CONFLICT (job_name) DO UPDATE
SET queue_name = excluded.queue_name,
    priority = excluded.priority,
    max_attempts = excluded.max_attempts,
    payload_version = excluded.payload_version,
    unique_for = excluded.unique_for,
    unique_by = excluded.unique_by,
    group_by = excluded.group_by,
    key_defaults = excluded.key_defaults,
    tenant_by = excluded.tenant_by


-- enqueue/find_declaration: read the stored options of a job name.
--
-- job_name  text
--
-- Returns its row, if it has one.
-- Locks   nothing.
-- Index   pgjobs_declarations_pkey
SELECT job_name, queue_name, priority, max_attempts, payload_version, unique_for::text, unique_by, group_by, key_defaults::text, tenant_by
FROM pgjobs_declarations
WHERE job_name = %(job_name)s::text
