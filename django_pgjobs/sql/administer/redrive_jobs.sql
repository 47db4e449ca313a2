-- redrive_jobs: make dead and cancelled jobs pending again, with their attempt count reset.
--
-- ids  bigint[]
--
-- The row moves back with the same id, so a job cannot be redriven twice. A job is not moved if an
-- unfinished job holds its idempotency key. An erased job is ignored: neither it nor its hook would have arguments.
--
-- Returns `id`, `tenant_id`, `queue_name` and `is_redriven` (false: its key is taken) of each dead or
-- cancelled job whose row no other session locks.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit. If an open transaction has enqueued a job
--         with the same key, this waits for that transaction to end.
-- Index   jobs_completed_pkey, in every partition

-- In id order, so that two redrives of the same jobs wait for each other instead of deadlocking.
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.completed_at,
        job.tenant_id,
        job.created_at,
        job.max_attempts,
        job.claims,
        job.generation,
        job.error_class,
        job.priority,
        job.payload_version,
        job.job_name,
        job.queue_name,
        job.idempotency_key,
        job.group_key,
        job.batch_id,
        job.payload,
        job.meta
    FROM (
        SELECT DISTINCT unordered.id
        FROM unnest(%(ids)s::bigint[]) AS unordered (id)
        ORDER BY unordered.id
    ) AS wanted
    CROSS JOIN LATERAL (
        SELECT jobs_completed.id,
            jobs_completed.completed_at,
            jobs_completed.tenant_id,
            jobs_completed.created_at,
            jobs_completed.max_attempts,
            jobs_completed.claims,
            jobs_completed.generation,
            jobs_completed.error_class,
            jobs_completed.priority,
            jobs_completed.payload_version,
            jobs_completed.job_name,
            jobs_completed.queue_name,
            jobs_completed.idempotency_key,
            jobs_completed.group_key,
            jobs_completed.batch_id,
            jobs_completed.payload,
            jobs_completed.meta
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
            AND jobs_completed.status IN ('dead', 'cancelled')
            AND jobs_completed.payload -> '$erased' IS NULL
        FOR UPDATE SKIP LOCKED
    ) AS job
),
-- `generation` grows by one and `claims` keeps counting, so earlier attempts stay in the job's history.
-- expires_at is dropped, or the job would expire immediately. A poison pill stays a suspect and runs alone.
-- The job counts as not started, and regains a key that it had given up.
returned AS (
    INSERT INTO jobs_active (
        id,
        epoch,
        tenant_id,
        created_at,
        scheduled_at,
        status,
        attempt,
        max_attempts,
        claims,
        generation,
        losses,
        priority,
        priority_worth,
        payload_version,
        job_name,
        queue_name,
        idempotency_key,
        group_key,
        batch_id,
        payload,
        meta
    )
    SELECT found.id,
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        found.tenant_id,
        found.created_at,
        statement_timestamp(),
        'pending',
        0,
        found.max_attempts,
        found.claims,
        found.generation + 1,
        CASE WHEN found.error_class = 'django_pgjobs.exceptions.PoisonPill' THEN 2 ELSE 0 END,
        found.priority,
        coalesce(
            (
                SELECT extract(epoch FROM queue_config.priority_aging) * 1000
                FROM queue_config
                WHERE queue_config.queue_name = found.queue_name
            ),
            70368744177664
        )::bigint,
        found.payload_version,
        found.job_name,
        found.queue_name,
        coalesce(found.idempotency_key, found.meta ->> 'former_key'),
        found.group_key,
        found.batch_id,
        found.payload,
        found.meta - 'former_key'
    FROM found
    ON CONFLICT DO NOTHING
    RETURNING id,
        meta ->> 'key_gate' AS key_gate
),
-- Lets `replace` find the job again. Debounced jobs are excluded, because they would count as the latest.
shared AS (
    INSERT INTO job_places (gate, job_id)
    SELECT returned.key_gate, returned.id FROM returned WHERE starts_with(returned.key_gate, 'key ')
),
moved AS (
    DELETE FROM jobs_completed
    USING found
    WHERE jobs_completed.id = ANY (ARRAY(SELECT returned.id FROM returned))
        AND jobs_completed.id = found.id
        AND jobs_completed.completed_at = found.completed_at
)
SELECT found.id,
    found.tenant_id,
    found.queue_name,
    returned.id IS NOT NULL AS is_redriven
FROM found
LEFT JOIN returned ON returned.id = found.id
