-- enqueue_job: write one job in the caller's transaction.
--
-- job_name         text
-- queue            text
-- tenant_id        bigint       0 for none
-- priority         smallint     higher is claimed earlier among the jobs of one tenant
-- payload          jsonb        the encoded arguments, an object
-- payload_version  smallint
-- max_attempts     int          1 to 10000
-- scheduled_at     timestamptz  null for delay from now
-- delay            interval     null for none; ignored where scheduled_at is given
-- expires_at       timestamptz  null for expires_in
-- expires_in       interval     null for never; counted from the scheduled time
-- idempotency_key  text         null for none
-- key_gate         text         of that key
-- group_key        text         null for none
-- meta             jsonb        null for none
--
-- Returns `id` and `created_at`, or no row when an unfinished job of this tenant and name holds
-- the key or may share it. Waits for a transaction that has written the same key and is still open.
-- Locks   only the new row.
INSERT INTO jobs_active (@new_job_columns())
SELECT (SELECT jobs_epoch.last_value FROM jobs_epoch),
    %(tenant_id)s::bigint,
    statement_timestamp(),
    due.scheduled_at,
    coalesce(%(expires_at)s::timestamptz, due.scheduled_at + %(expires_in)s::interval),
    CASE WHEN due.scheduled_at > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
    %(max_attempts)s::integer,
    %(priority)s::smallint,
    @priority_worth(%(queue)s::text),
    %(payload_version)s::smallint,
    %(job_name)s::text,
    %(queue)s::text,
    %(idempotency_key)s::text,
    %(group_key)s::text,
    %(payload)s::jsonb,
    %(meta)s::jsonb
FROM (SELECT @start_time(%(scheduled_at)s::timestamptz, %(delay)s::interval) AS scheduled_at) AS due
WHERE %(key_gate)s::text IS NULL
    OR NOT EXISTS (SELECT FROM job_places WHERE job_places.gate = %(key_gate)s::text)
ON CONFLICT (tenant_id, job_name, idempotency_key) WHERE idempotency_key IS NOT NULL DO NOTHING
RETURNING id,
    created_at
