-- enqueue_plain_job: write one job that is due at once and has no optional column but meta, with a cached plan.
--
-- job_name         text
-- queue            text
-- tenant_id        bigint    0 for none
-- payload          jsonb     the encoded arguments, an object
-- payload_version  smallint
-- max_attempts     int       1 to 10000
-- meta             jsonb     null for none
--
-- For the common case, this takes a fifth less CPU time than enqueue_job_and_wake.
--
-- Returns `id` and `created_at`.
-- Locks   only the new row.
SELECT pgjobs_insert_plain_job(
    statement_timestamp(), %(job_name)s::text, %(queue)s::text, %(tenant_id)s::bigint, %(payload)s::jsonb,
    %(payload_version)s::smallint, %(max_attempts)s::integer, %(meta)s::jsonb
) AS id, statement_timestamp() AS created_at
-- Locks nothing, but tells a read/write-splitting proxy that this is a write.
FOR UPDATE
