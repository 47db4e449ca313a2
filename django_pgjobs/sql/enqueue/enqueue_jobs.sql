-- enqueue_jobs: write many jobs in the caller's transaction, in one statement.
--
-- ids               bigint[]  from reserve_ids; null, or a null element, for new ones
--
-- Arrays of one length, an element for each job, as in enqueue_job:
-- job_names         text[]
-- queues            text[]
-- tenant_ids        bigint[]
-- priorities        smallint[]
-- payloads          jsonb[]
-- payload_versions  smallint[]
-- max_attempts      int[]
-- scheduled_at      timestamptz[]
-- delays            interval[]
-- expires_at        timestamptz[]
-- expires_in        interval[]
-- idempotency_keys  text[]
-- group_keys        text[]
-- metas             jsonb[]
--
-- Returns `position` (from 1) and `id` of each job written. A position is missing when an
-- unfinished job, or an earlier one of the same call, holds its key.
-- Locks   only the new rows.

-- Ids ascend with the position: of jobs with one due time, the first is claimed first. PostgreSQL calls
-- a volatile function of the select list after it has sorted.
WITH given AS MATERIALIZED (
    SELECT coalesce(jobs.id, nextval('jobs_id')) AS id,
        jobs.job_name,
        jobs.queue_name,
        jobs.tenant_id,
        jobs.priority,
        jobs.payload,
        jobs.payload_version,
        jobs.max_attempts,
        @start_time(jobs.scheduled_at, jobs.delay) AS scheduled_at,
        jobs.expires_at,
        jobs.expires_in,
        jobs.idempotency_key,
        jobs.group_key,
        jobs.meta,
        jobs.position
    FROM unnest(
        %(ids)s::bigint[],
        %(job_names)s::text[],
        %(queues)s::text[],
        %(tenant_ids)s::bigint[],
        %(priorities)s::smallint[],
        %(payloads)s::jsonb[],
        %(payload_versions)s::smallint[],
        %(max_attempts)s::integer[],
        %(scheduled_at)s::timestamptz[],
        %(delays)s::interval[],
        %(expires_at)s::timestamptz[],
        %(expires_in)s::interval[],
        %(idempotency_keys)s::text[],
        %(group_keys)s::text[],
        %(metas)s::jsonb[]
    ) WITH ORDINALITY AS jobs (
        id,
        job_name,
        queue_name,
        tenant_id,
        priority,
        payload,
        payload_version,
        max_attempts,
        scheduled_at,
        delay,
        expires_at,
        expires_in,
        idempotency_key,
        group_key,
        meta,
        position
    )
    ORDER BY jobs.position
),
written AS (
    INSERT INTO jobs_active (id, @new_job_columns())
    SELECT given.id,
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        given.tenant_id,
        statement_timestamp(),
        given.scheduled_at,
        coalesce(given.expires_at, given.scheduled_at + given.expires_in),
        CASE WHEN given.scheduled_at > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
        given.max_attempts,
        given.priority,
        @priority_worth(given.queue_name),
        given.payload_version,
        given.job_name,
        given.queue_name,
        given.idempotency_key,
        given.group_key,
        given.payload,
        given.meta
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
