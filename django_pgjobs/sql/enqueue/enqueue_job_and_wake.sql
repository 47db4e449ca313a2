-- enqueue_job_and_wake: run enqueue_job, assign_positions and wake_workers, with cached plans.
--
-- count            int  the most workers to notify
--
-- As in enqueue_job:
-- job_name         text
-- queue            text
-- tenant_id        bigint
-- payload          jsonb
-- payload_version  smallint
-- max_attempts     int
-- meta             jsonb
-- priority         smallint
-- scheduled_at     timestamptz
-- delay            interval
-- expires_at       timestamptz
-- expires_in       interval
-- idempotency_key  text
-- key_gate         text
-- group_key        text
--
-- Returns `id` (null if the key is taken), `created_at`, and how many workers were `notified` (null if none was sought).
-- Locks   only the new rows.
SELECT job._id AS id, statement_timestamp() AS created_at, job._notified AS notified
FROM pgjobs_insert_job(
    statement_timestamp(), %(count)s::integer, %(job_name)s::text, %(queue)s::text, %(tenant_id)s::bigint, %(payload)s::jsonb,
    %(payload_version)s::smallint, %(max_attempts)s::integer, %(meta)s::jsonb, %(priority)s::smallint,
    %(scheduled_at)s::timestamptz, %(delay)s::interval, %(expires_at)s::timestamptz, %(expires_in)s::interval,
    %(idempotency_key)s::text, %(key_gate)s::text, %(group_key)s::text
) AS job
-- Locks nothing, but tells a read/write-splitting proxy that this is a write.
FOR UPDATE
