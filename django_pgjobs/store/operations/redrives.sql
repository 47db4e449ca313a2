-- administer/redrive_jobs: make dead and cancelled jobs pending again, with their attempt count reset.
--
-- ids      bigint[]
-- aliases  jsonb     see names_of
--
-- The row moves back with the same id, so a job cannot be redriven twice. A job is not moved if another
-- holds its key or has superseded it. An erased job is ignored: neither it nor its hook would have arguments.
--
-- Returns `id`, `tenant_id`, `queue_name`, `is_redriven` (false: its key is taken), `has_run`, `is_dependent` (it was
-- cancelled because of its parents) and `batch_id` of each dead or cancelled job whose row no other session locks.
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
-- Lock the key's unique_for period, to keep out enqueues and other redrives. The job isn't redriven if one of those has
-- taken the key since the snapshot.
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
-- The job is due now, and loses its expires_at, or it would expire immediately. But a job that isn't due yet keeps both
-- times, and one that its parents cancelled keeps its expiry. hold_jobs blocks a job that has parents. The job counts as
-- not started, and regains a key that it had given up. A poison pill still runs alone. An event's max_age starts over.
returned AS (
    INSERT INTO jobs_active (@REDRIVEN, @queueing_columns(), idempotency_key, meta, generation, losses)
    SELECT found.@REDRIVEN,
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        CASE WHEN found.is_early THEN found.scheduled_at ELSE statement_timestamp() END,
        coalesce(CASE WHEN found.is_early OR found.is_dependent THEN found.expires_at END, statement_timestamp() + @max_age(found)),
        CASE WHEN found.is_early THEN 'scheduled' ELSE 'pending' END::job_status,
        @priority_worth(found.queue_name),
        @redriven_key(found),
        @keeping_time(
            found,
            @overruling(found, found.meta - 'former_key' - 'expired_key' - 'forfeited' - 'expiring_claim' - 'celery_retry' - 'outages' - 'split' - 'queued_mail' - 'offboarded' - 'own_error' - 'prepaid' #- '{reruns,count}')
        ),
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
-- Delete a debounced job's old position, so that no enqueue gives it new arguments: any later start supersedes it.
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
    found.started_at IS NOT NULL AS has_run,
    found.batch_id
FROM found
LEFT JOIN returned ON returned.id = found.id


-- administer/check_redrives: read what would keep redrive_jobs from bringing jobs back.
--
-- ids      bigint[]
-- aliases  jsonb     see names_of
--
-- Returns `id`, `is_erased`, `key` (equal for duplicates), `holder_id` and `is_superseded` of each dead or
-- cancelled job, in the order in which duplicates get their key.
-- Index   jobs_completed_pkey, in every partition
SELECT job.id,
    job.payload -> '$erased' IS NOT NULL AS is_erased,
    @key_gate(job.tenant_id, (@names_of(job.job_name, %(aliases)s::jsonb))[1], @contested_key(job)) AS key,
    @redrive_conflict(job, %(aliases)s::jsonb) AS holder_id,
    @successor_of(job) IS NOT NULL AS is_superseded
FROM jobs_completed AS job
WHERE job.id = ANY (%(ids)s::bigint[])
    AND job.status IN ('dead', 'cancelled')
ORDER BY job.id


-- administer/find_expiring_jobs: find the jobs that would have expired by a new start time.
--
-- ids  bigint[]
-- at   timestamptz  null: now
--
-- Returns `id` of each.
-- Index   jobs_active_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE (SELECT @is_too_late(job, coalesce(%(at)s::timestamptz, statement_timestamp())) FROM jobs_active AS job WHERE job.id = wanted.id)


-- administer/find_taken_keys: find the jobs that can't have their keys under a new name.
--
-- ids       bigint[]
-- keys      text[]    one for each id; null for none
-- job_name  text
-- aliases   jsonb     see names_of
--
-- Returns `id` of each, and `is_superseded`: the key has newer arguments. Otherwise another job holds it.
-- Index   jobs_active_pkey, jobs_active_idempotency
SELECT renamed.id,
    @successor_of(renamed) IS NOT NULL AS is_superseded
FROM unnest(%(ids)s::bigint[], %(keys)s::text[]) AS wanted (id, key)
CROSS JOIN LATERAL (
    SELECT job.id, job.tenant_id, job.generation, job.created_at, job.scheduled_at, job.started_at,
        %(job_name)s::text AS job_name, wanted.key AS idempotency_key, NULL::jsonb AS meta
    FROM jobs_active AS job
    WHERE job.id = wanted.id
    LIMIT 1
) AS renamed
WHERE wanted.key IS NOT NULL
    AND coalesce(@successor_of(renamed), (
        SELECT max(nullif(@key_holder(renamed.tenant_id, known.name, wanted.key), renamed.id))
        FROM @few(@names_of(renamed.job_name, %(aliases)s::jsonb)) AS known (name)
    )) IS NOT NULL


-- administer/count_redrive_outcomes: count the outcomes of redriven jobs.
--
-- ids    bigint[]
-- since  timestamptz  the earliest time at which any of them was redriven
--
-- Returns one row, which counts each job once: `completed`, `dead`, `cancelled` (or deleted), `retrying`
-- (unfinished after a failed attempt), `snoozed` and `untried` (no attempt has ended yet).
-- Index   jobs_active_pkey; jobs_completed_pkey, in the partitions since then
SELECT count(*) FILTER (WHERE finished.status = 'completed')::integer AS completed,
    count(*) FILTER (WHERE finished.status = 'dead')::integer AS dead,
    count(*) FILTER (
        WHERE unfinished.id IS NULL
            AND coalesce(finished.status, 'cancelled') = 'cancelled'
    )::integer AS cancelled,
    count(*) FILTER (WHERE unfinished.has_failed)::integer AS retrying,
    count(*) FILTER (WHERE NOT unfinished.has_failed AND unfinished.status = 'retryable')::integer AS snoozed,
    count(*) FILTER (WHERE NOT unfinished.has_failed AND unfinished.status <> 'retryable')::integer AS untried
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
LEFT JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.status,
        -- `attempt` already includes a running attempt.
        jobs_active.attempt > (jobs_active.status = 'running')::integer AS has_failed
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
    LIMIT 1
) AS unfinished ON true
LEFT JOIN LATERAL (
    SELECT jobs_completed.status
    FROM jobs_completed
    WHERE jobs_completed.id = wanted.id
        AND jobs_completed.completed_at >= %(since)s::timestamptz
    UNION ALL
    SELECT 'completed'
    FROM pgjobs_recoveries AS recovery
    WHERE recovery.failed_id = wanted.id
        AND recovery.job_id = wanted.id
    LIMIT 1
) AS finished ON true


-- administer/mark_offboarded: mark finished jobs as those of an offboarded tenant.
--
-- ids  bigint[]
--
-- Returns nothing.
-- Locks   jobs_completed rows, until commit. It waits for them.
-- Index   jobs_completed_pkey, in every partition
UPDATE jobs_completed
SET meta = coalesce(jobs_completed.meta, '{}') || '{"offboarded": true}'
WHERE jobs_completed.id = ANY (ARRAY(SELECT unnest(%(ids)s::bigint[])))
