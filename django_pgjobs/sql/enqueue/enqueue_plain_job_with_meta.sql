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
INSERT INTO jobs_active (@plain_job_columns(), meta)
VALUES (@plain_job_values(), %(meta)s::jsonb)
RETURNING id,
    created_at
