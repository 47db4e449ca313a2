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
INSERT INTO jobs_active (@plain_job_columns())
VALUES (@plain_job_values())
RETURNING id,
    created_at
