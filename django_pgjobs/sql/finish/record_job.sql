-- record_job: add a job to the history that succeeded without ever having a row in jobs_active.
--
-- id               bigint    from reserve_ids
-- job_name         text
-- queue            text
-- tenant_id        bigint
-- priority         smallint
-- payload          jsonb
-- payload_version  smallint
-- max_attempts     int
-- idempotency_key  text      identifies the message that the job came from
-- meta             jsonb     null for none
-- worker_id        text
-- began_at         timestamptz  on the server's clock
-- result           jsonb     null for none
-- log              text      null for none
--
-- Returns nothing.
-- Locks   only the new row.
INSERT INTO jobs_completed (
    id, job_name, queue_name, tenant_id, priority, payload, payload_version, max_attempts,
    idempotency_key, meta, locked_by, created_at, scheduled_at, started_at, locked_at,
    status, attempt, claims, fence_token, generation, completed_at, result, log
)
SELECT %(id)s::bigint, %(job_name)s::text, %(queue)s::text, %(tenant_id)s::bigint,
    %(priority)s::smallint, %(payload)s::jsonb, %(payload_version)s::smallint, %(max_attempts)s::integer,
    %(idempotency_key)s::text, %(meta)s::jsonb, %(worker_id)s::text, began_at, began_at, began_at, began_at,
    'completed', 1, 1, nextval('jobs_fence') << 16, 0, clock_timestamp(), %(result)s::jsonb, %(log)s::text
FROM (SELECT %(began_at)s::timestamptz AS began_at) AS given
