-- enqueue_plain_job_with_meta: write one job that is due at once and has no optional column but meta.
--
-- job_name         text
-- queue            text
-- tenant_id        bigint    0 for none
-- payload          jsonb     the encoded arguments, an object
-- payload_version  smallint
-- max_attempts     int       1 to 10000
-- meta             jsonb
--
-- Most jobs with a dict argument have a meta, for the order of its keys. They are spared the cost of
-- enqueue_job, and jobs without a meta that of one more column in enqueue_plain_job.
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
    payload,
    meta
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
    %(payload)s::jsonb,
    %(meta)s::jsonb
)
RETURNING id,
    created_at
