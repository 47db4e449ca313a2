-- enqueue_plain_job: write one job that is due at once and has none of the optional columns.
--
-- job_name         text
-- queue            text
-- tenant_id        bigint    0 for none
-- payload          jsonb     the encoded arguments, an object
-- payload_version  smallint
-- max_attempts     int       1 to 10000
--
-- A cheaper enqueue_job for the common case: priority 0 and no delay, expiry, key or meta. Planning
-- a single INSERT takes longer than running it, and this one costs a third less.
--
-- Returns `id` and `created_at`.
-- Locks   only the new row.

-- Omits priority_worth, which has no effect at priority 0.
INSERT INTO jobs_active (
    epoch,
    tenant_id,
    created_at,
    scheduled_at,
    status,
    max_attempts,
    payload_version,
    job_name,
    queue_name,
    payload
)
VALUES (
    (SELECT jobs_epoch.last_value FROM jobs_epoch),
    %(tenant_id)s::bigint,
    statement_timestamp(),
    statement_timestamp(),
    'pending',
    %(max_attempts)s::integer,
    %(payload_version)s::smallint,
    %(job_name)s::text,
    %(queue)s::text,
    %(payload)s::jsonb
)
RETURNING id,
    created_at
