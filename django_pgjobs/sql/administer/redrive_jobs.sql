-- redrive_jobs: make dead and cancelled jobs pending again, with their attempt count reset.
--
-- ids      bigint[]
-- aliases  jsonb     see names_of
--
-- The row moves back with the same id, so a job cannot be redriven twice. A job is not moved if another
-- holds its key or has superseded it. An erased job is ignored: neither it nor its hook would have arguments.
--
-- Returns `id`, `tenant_id`, `queue_name`, `is_redriven` (false: its key is taken), `has_run` and `is_dependent` (it was
-- cancelled because of its parents) of each dead or cancelled job whose row no other session locks.
-- Locks   jobs_completed and job_keys rows, SKIP LOCKED, until commit. If an open transaction has enqueued
--         a job with the same key, this waits for that transaction to end.
-- Index   jobs_completed_pkey, in every partition

-- In id order, so that two redrives of the same jobs wait for each other instead of deadlocking.
WITH found AS MATERIALIZED (
    SELECT @kept_columns(job),
        job.completed_at,
        job.error_class,
        @is_cancelled_by_parents(job) AS is_dependent,
        job.started_at IS NULL AND job.scheduled_at > statement_timestamp() AS is_early
    FROM (
        SELECT DISTINCT unordered.id
        FROM unnest(%(ids)s::bigint[]) AS unordered (id)
        ORDER BY unordered.id
    ) AS wanted
    CROSS JOIN LATERAL (
        SELECT @kept_columns(jobs_completed),
            jobs_completed.completed_at,
            jobs_completed.error_class
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
            AND jobs_completed.status IN ('dead', 'cancelled')
            AND jobs_completed.payload -> '$erased' IS NULL
        LIMIT 1
        FOR UPDATE SKIP LOCKED
    ) AS job
),
-- The lock on a unique_for period keeps out enqueues and other redrives. It fails if one has taken the key
-- since the snapshot.
free AS MATERIALIZED (
    SELECT CASE
            WHEN @contested_key(found) IS NULL THEN found.id
            ELSE min(found.id) OVER (PARTITION BY found.tenant_id, @names_of(found.job_name, %(aliases)s::jsonb), @contested_key(found))
        END AS id
    FROM found
    LEFT JOIN LATERAL @key_period(found.tenant_id, found.job_name, found.idempotency_key) AS held ON true
    WHERE CASE
        WHEN @redrive_conflict(found, %(aliases)s::jsonb) IS NOT NULL THEN false
        WHEN held.job_id IS NULL THEN true
        ELSE EXISTS (
            SELECT FROM job_keys
            WHERE job_keys.tenant_id = found.tenant_id
                AND job_keys.job_name = found.job_name
                AND job_keys.idempotency_key = found.idempotency_key
                AND job_keys.job_id = held.job_id
            FOR UPDATE SKIP LOCKED
        )
    END
),
-- `generation` grows by one and `claims` keeps counting, so earlier attempts stay in the job's history.
-- The job is due now, and expires_at is dropped, or it would expire immediately. But a job whose time has not come
-- keeps both, and one that its parents cancelled keeps its expiry. hold_jobs blocks a job that has parents.
-- The job counts as not started, and regains a key that it had given up. A poison pill still runs alone.
returned AS (
    INSERT INTO jobs_active (@REDRIVEN, @queueing_columns(), idempotency_key, meta, generation, losses)
    SELECT found.@REDRIVEN,
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        CASE WHEN found.is_early THEN found.scheduled_at ELSE statement_timestamp() END,
        CASE WHEN found.is_early OR found.is_dependent THEN found.expires_at END,
        CASE WHEN found.is_early THEN 'scheduled' ELSE 'pending' END::job_status,
        @priority_worth(found.queue_name),
        @redriven_key(found),
        @overruling(found, found.meta - 'former_key' - 'expired_key' - 'expiring_claim' - 'outages' - 'prepaid'),
        found.generation + 1,
        CASE WHEN found.error_class = 'django_pgjobs.exceptions.PoisonPill' THEN 2 ELSE 0 END
    FROM found
    WHERE found.id IN (SELECT free.id FROM free)
    ORDER BY found.id
    ON CONFLICT DO NOTHING
    RETURNING id,
        tenant_id,
        job_name,
        idempotency_key,
        meta ->> 'key_gate' AS key_gate
),
-- The job holds its key for the rest of the period, or a duplicate could follow once it has completed.
taken AS (
    UPDATE job_keys
    SET job_id = returned.id
    FROM returned
    WHERE job_keys.tenant_id = returned.tenant_id
        AND job_keys.job_name = ANY (@names_of(returned.job_name, %(aliases)s::jsonb))
        AND job_keys.idempotency_key = returned.idempotency_key
        AND job_keys.expires_at > statement_timestamp()
),
-- Lets `replace` find the job again. Debounced jobs are excluded, because they would count as the latest.
shared AS (
    INSERT INTO job_places (gate, job_id)
    SELECT returned.key_gate, returned.id FROM returned WHERE starts_with(returned.key_gate, @KEY_GATE)
),
-- An enqueue must not give its arguments to a debounced job that any later start supersedes.
unshared AS (
    DELETE FROM job_places
    USING returned
    WHERE job_places.gate = returned.key_gate
        AND job_places.job_id = returned.id
        AND starts_with(returned.key_gate, @DEBOUNCE_GATE)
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
    returned.id IS NOT NULL AS is_redriven,
    found.is_dependent,
    found.started_at IS NOT NULL AS has_run
FROM found
LEFT JOIN returned ON returned.id = found.id
