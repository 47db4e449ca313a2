-- enqueue_job_and_wake: run enqueue_job, assign_positions and wake_workers, with cached plans.
--
-- `make plans` writes the call and this list. The parameters are those of enqueue_job and wake_workers.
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
-- Returns `id` (null if the key is taken), `created_at`, and how many workers were `notified` (null if none was sought).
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
