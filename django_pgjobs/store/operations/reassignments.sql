-- administer/check_reassignments: find what keeps waiting jobs from moving to other tenants.
--
-- ids      bigint[]
-- tenants  bigint[]  the new tenant of each
-- aliases  jsonb     see names_of
--
-- Returns `id` of each job, `is_bound` (it has files, or encrypted values besides its arguments), `is_key_taken`,
-- and `is_group_taken` (it has started, and so has a job of the group that it would join).
-- Locks   nothing.
-- Index   jobs_active_pkey, jobs_active_idempotency, job_places_pkey
SELECT job.id,
    -- Every token of Fernet starts like this.
    concat(
        ARRAY(SELECT step FROM pgjobs_steps AS step WHERE step.job_id = job.id),
        ARRAY(SELECT sent FROM pgjobs_messages AS sent WHERE sent.job_id = job.id),
        ARRAY(SELECT saved.cursor FROM job_cursors AS saved WHERE saved.job_id = job.id),
        ARRAY(SELECT chunk.text FROM pgjobs_output AS chunk WHERE chunk.job_id = job.id)
    ) ~ 'gAAAAA|"[$]file"' OR job.payload::text ~ '"[$]file"' AS is_bound,
    CASE
        WHEN NOT @has_key(job) THEN false
        WHEN @is_debounced(job) THEN EXISTS (
            SELECT FROM job_places AS sharer WHERE sharer.gate = @gate_in_tenant((job.meta ->> 'key_gate'), wanted.tenant_id)
        )
        ELSE (
            SELECT max(nullif(@key_holder(wanted.tenant_id, known.name, @key_of(job)), job.id)) IS NOT NULL
            FROM @few(@names_of(job.job_name, %(aliases)s::jsonb)) AS known (name)
        )
    END AS is_key_taken,
    job.group_key IS NOT NULL AND job.started_at IS NOT NULL AND EXISTS (
        SELECT FROM job_places AS member
        WHERE member.gate = @GROUP_GATE || wanted.tenant_id || '/' || job.group_key AND member.place < 0
    ) AS is_group_taken
FROM unnest(%(ids)s::bigint[], %(tenants)s::bigint[]) AS wanted (id, tenant_id)
CROSS JOIN LATERAL (
    SELECT jobs_active.id, jobs_active.job_name, jobs_active.idempotency_key, jobs_active.group_key,
        jobs_active.started_at, jobs_active.payload, jobs_active.meta
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
    LIMIT 1
) AS job


-- administer/reassign_jobs: give waiting jobs other tenants, with their keys, positions, steps and attempts.
--
-- ids          bigint[]  jobs that are not running, and whose rows this transaction has locked
-- tenants      bigint[]  the new tenant of each
-- tenant_keys  text[]    the key of that tenant to store with each; null for none
--
-- A limit or breaker may count each tenant separately, so a job that one of them blocks becomes pending.
--
-- Returns nothing.
-- Locks   waits for a transaction that is enqueueing one of the keys: set lock_timeout.
-- Index   jobs_active_pkey, job_places_pkey, job_keys_pkey
WITH moved AS MATERIALIZED (
    SELECT job.id,
        job.job_name,
        job.tenant_id AS old_tenant_id,
        wanted.tenant_id,
        wanted.tenant_key,
        @key_of(job) AS key,
        @gate_of_key(job) AS key_gate,
        @GROUP_GATE || job.tenant_id || '/' || job.group_key AS group_gate,
        coalesce(@gate_prefix(job.held_by) IN (@LIMIT_GATE, @BREAKER_GATE), false) AS is_unblocked,
        CASE WHEN jsonb_typeof(job.meta) = 'object' THEN job.meta ELSE '{}' END AS meta
    FROM unnest(%(ids)s::bigint[], %(tenants)s::bigint[], %(tenant_keys)s::text[]) AS wanted (id, tenant_id, tenant_key)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id, jobs_active.tenant_id, jobs_active.job_name, jobs_active.idempotency_key,
            jobs_active.group_key, jobs_active.held_by, jobs_active.meta
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
        LIMIT 1
    ) AS job
),
places AS (
    UPDATE job_places
    SET gate = @gate_in_tenant(job_places.gate, (%(tenants)s::bigint[])[array_position(%(ids)s::bigint[], job_places.job_id)])
    WHERE job_places.gate = ANY (ARRAY(SELECT moved.key_gate FROM moved UNION SELECT moved.group_gate FROM moved))
        AND job_places.job_id = ANY (%(ids)s::bigint[])
),
-- The period of a unique_for key goes with its holder.
periods AS (
    DELETE FROM job_keys AS kept
    USING moved
    WHERE kept.tenant_id = moved.old_tenant_id
        AND kept.job_name = moved.job_name
        AND kept.idempotency_key = moved.key
        AND kept.job_id = moved.id
    RETURNING moved.tenant_id, kept.job_name, kept.idempotency_key, kept.job_id, kept.taken_at, kept.expires_at
),
-- The records of which job has the latest arguments are copied, because a superseded job may stay behind.
successors AS (
    SELECT moved.tenant_id, kept.job_name, @gate_in_tenant(kept.idempotency_key, moved.tenant_id),
        kept.job_id, kept.taken_at, kept.expires_at
    FROM moved
    CROSS JOIN LATERAL (
        SELECT job_keys.job_name, job_keys.idempotency_key, job_keys.job_id, job_keys.taken_at, job_keys.expires_at
        FROM job_keys
        WHERE job_keys.tenant_id = moved.old_tenant_id
            AND job_keys.job_name = moved.job_name
            AND job_keys.idempotency_key = ANY (ARRAY[moved.key_gate, moved.key_gate || ' all', moved.key_gate || ' ' || moved.id])
        LIMIT 3
    ) AS kept
),
keys AS (
    INSERT INTO job_keys AS here (tenant_id, job_name, idempotency_key, job_id, taken_at, expires_at)
    SELECT DISTINCT ON (kept.tenant_id, kept.job_name, kept.idempotency_key)
        kept.tenant_id, kept.job_name, kept.idempotency_key, kept.job_id, kept.taken_at, kept.expires_at
    FROM (TABLE periods UNION ALL TABLE successors) AS kept
    ORDER BY kept.tenant_id, kept.job_name, kept.idempotency_key, kept.taken_at DESC
    ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE
    SET job_id = excluded.job_id,
        taken_at = excluded.taken_at,
        expires_at = excluded.expires_at
),
attempts AS (@follow_tenant(job_attempts, %(ids)s::bigint[], %(tenants)s::bigint[])),
steps AS (@follow_tenant(pgjobs_steps, %(ids)s::bigint[], %(tenants)s::bigint[])),
messages AS (@follow_tenant(pgjobs_messages, %(ids)s::bigint[], %(tenants)s::bigint[])),
output AS (@follow_tenant(pgjobs_output, %(ids)s::bigint[], %(tenants)s::bigint[])),
unreserved AS (@delete_for_jobs(pgjobs_reservations, %(ids)s::bigint[]))
UPDATE jobs_active AS job
SET tenant_id = moved.tenant_id,
    meta = nullif(
        (moved.meta - 'tenant_key') || jsonb_strip_nulls(jsonb_build_object(
            'tenant_key', moved.tenant_key,
            'key_gate', @gate_in_tenant((moved.meta ->> 'key_gate'), moved.tenant_id),
            'former_gates', (
                SELECT jsonb_object_agg(former.key, @gate_in_tenant(former.value, moved.tenant_id))
                FROM jsonb_each_text(moved.meta -> 'former_gates') AS former
            )
        )),
        '{}'
    ),
    status = CASE WHEN moved.is_unblocked THEN 'pending' ELSE job.status END,
    held_by = CASE WHEN NOT moved.is_unblocked THEN @gate_in_tenant(job.held_by, moved.tenant_id) END,
    is_probe = false,
    -- In a kept epoch, claims start at a floor, and the new tenant has none for these jobs.
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
FROM moved
WHERE @has_id(job, moved.id)
