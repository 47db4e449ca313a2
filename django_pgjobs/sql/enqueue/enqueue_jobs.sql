-- enqueue_jobs: write many jobs in the caller's transaction, in one statement.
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

-- Ids ascend with the position: of jobs with one due time, the first is claimed first. PostgreSQL calls
-- a volatile function of the select list after it has sorted.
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
