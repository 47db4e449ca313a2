-- enqueue_job: write one job in the caller's transaction.
--
-- @ENQUEUED_PARAMETERS
-- scheduled_at     timestamptz  null for delay from now
-- delay            interval     null for none; ignored where scheduled_at is given
-- expires_at       timestamptz  null for expires_in
-- expires_in       interval     null for never; counted from the scheduled time
-- key_gate         text         of the idempotency key
--
-- Returns `id` and `created_at`, or no row when an unfinished job of this tenant and name holds
-- the key or may share it. Waits for a transaction that has written the same key and is still open.
-- Locks   only the new row.
INSERT INTO jobs_active (@ENQUEUED, created_at, @queueing_columns())
SELECT @ENQUEUED_PARAMETERS,
    statement_timestamp(),
    (SELECT jobs_epoch.last_value FROM jobs_epoch),
    due.scheduled_at,
    coalesce(%(expires_at)s::timestamptz, due.scheduled_at + %(expires_in)s::interval),
    CASE WHEN due.scheduled_at > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
    @priority_worth(%(queue)s::text)
FROM (SELECT @start_time(%(scheduled_at)s::timestamptz, %(delay)s::interval) AS scheduled_at) AS due
WHERE %(key_gate)s::text IS NULL
    OR NOT EXISTS (SELECT FROM job_places WHERE job_places.gate = %(key_gate)s::text)
ON CONFLICT (tenant_id, job_name, idempotency_key) WHERE idempotency_key IS NOT NULL DO NOTHING
RETURNING id,
    created_at
