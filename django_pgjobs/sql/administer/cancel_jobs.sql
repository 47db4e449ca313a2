-- cancel_jobs: cancel jobs that are not running, and request the cancellation of running ones.
--
-- ids          bigint[]
-- reasons      text[]    one for each id
-- error_class  text      null for a manual cancellation
--
-- Rows that another session has locked are skipped, because a transaction that holds row locks must never
-- wait for more. Call again for the ids that are missing from the result.
--
-- Returns `id`, `tenant_id` and `status` of each job found: cancelled, or running (cancellation requested).
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.status,
        wanted.reason
    FROM unnest(%(ids)s::bigint[], %(reasons)s::text[]) AS wanted (id, reason)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
        FOR UPDATE SKIP LOCKED
    ) AS job
),
-- A running job becomes cancelled whatever the outcome of its attempt, and is never retried.
requested AS (
    UPDATE jobs_active
    SET cancel_requested = true,
        cancel_reason = found.reason
    FROM found
    WHERE jobs_active.id = found.id
        AND jobs_active.status = 'running'
    RETURNING jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.status
),
-- All other jobs move to the history immediately.
finished AS (
    DELETE FROM jobs_active
    USING found
    WHERE jobs_active.id = found.id
        AND jobs_active.status <> 'running'
    RETURNING jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.fence_token,
        jobs_active.created_at,
        jobs_active.scheduled_at,
        jobs_active.expires_at,
        jobs_active.started_at,
        jobs_active.locked_at,
        jobs_active.attempt,
        jobs_active.max_attempts,
        jobs_active.claims,
        jobs_active.generation,
        jobs_active.priority,
        jobs_active.payload_version,
        jobs_active.job_name,
        jobs_active.queue_name,
        jobs_active.locked_by,
        jobs_active.idempotency_key,
        jobs_active.group_key,
        jobs_active.batch_id,
        jobs_active.payload,
        jobs_active.meta,
        found.reason
),
buried AS (
    INSERT INTO jobs_completed (
        id,
        tenant_id,
        fence_token,
        created_at,
        scheduled_at,
        expires_at,
        started_at,
        locked_at,
        completed_at,
        status,
        attempt,
        max_attempts,
        claims,
        generation,
        priority,
        payload_version,
        job_name,
        queue_name,
        locked_by,
        idempotency_key,
        group_key,
        batch_id,
        error_class,
        error_message,
        payload,
        meta
    )
    SELECT finished.id,
        finished.tenant_id,
        finished.fence_token,
        finished.created_at,
        finished.scheduled_at,
        finished.expires_at,
        finished.started_at,
        finished.locked_at,
        clock_timestamp(),
        'cancelled',
        finished.attempt,
        finished.max_attempts,
        finished.claims,
        finished.generation,
        finished.priority,
        finished.payload_version,
        finished.job_name,
        finished.queue_name,
        finished.locked_by,
        finished.idempotency_key,
        finished.group_key,
        finished.batch_id,
        %(error_class)s::text,
        finished.reason,
        finished.payload,
        finished.meta
    FROM finished
    RETURNING id,
        tenant_id,
        status,
        pgjobs_after_end(jobs_completed) AS batch_id
)
SELECT requested.id,
    requested.tenant_id,
    requested.status
FROM requested
UNION ALL
SELECT buried.id,
    buried.tenant_id,
    buried.status
FROM buried
