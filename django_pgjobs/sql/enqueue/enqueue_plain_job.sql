-- enqueue_plain_job: write one job that is due at once and has no optional column but meta, with a cached plan.
--
-- `make plans` writes the call and this list. The parameters are as in enqueue_job.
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
