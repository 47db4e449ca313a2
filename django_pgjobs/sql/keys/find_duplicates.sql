-- find_duplicates: find the unfinished jobs that have some keys, and whether they have started.
--
-- tenant_ids        bigint[]
-- job_names         text[]    of the same length, as all that follow
-- idempotency_keys  text[]
-- key_gates         text[]    see pgjobs_jobs_with_key
-- starts_within     interval  a worker starts or requeues a job within this time of claiming it
-- own_id            bigint    the job whose handler is asking, which has started; null for none
--
-- Returns `position` (from 1), `id`, `state`, `holds_key`, `is_latest` and `is_superseded`: see store.keys.Duplicate.
-- Index   jobs_active_idempotency, jobs_active_pkey
SELECT wanted.position,
    twin.id,
    job.state,
    job.idempotency_key IS NOT DISTINCT FROM wanted.idempotency_key AS holds_key,
    twin.id IN (SELECT latest.job_id FROM @key_period(wanted.tenant_id, wanted.job_name, wanted.key_gate) AS latest) AS is_latest,
    job.is_superseded
FROM unnest(
    %(tenant_ids)s::bigint[],
    %(job_names)s::text[],
    %(idempotency_keys)s::text[],
    %(key_gates)s::text[]
) WITH ORDINALITY AS wanted (tenant_id, job_name, idempotency_key, key_gate, position)
CROSS JOIN pgjobs_jobs_with_key(wanted.tenant_id, wanted.job_name, wanted.idempotency_key, wanted.key_gate) AS twin
CROSS JOIN LATERAL (
    SELECT jobs_active.idempotency_key,
        CASE
            WHEN jobs_active.locked_at > clock_timestamp() - %(starts_within)s::interval
                AND jobs_active.locked_at <= clock_timestamp()
                AND jobs_active.id IS DISTINCT FROM %(own_id)s::bigint THEN 'claimed'
            WHEN jobs_active.locked_at IS NOT NULL THEN 'running'
            WHEN @is_too_late(jobs_active, clock_timestamp()) THEN 'expired'
            WHEN @has_started(jobs_active) THEN 'started'
            WHEN jobs_active.meta ? 'former_key' OR jobs_active.held_by = @superseded_gate() THEN 'expired'
            ELSE 'waiting'
        END AS state,
        @is_superseded(own) AS is_superseded
    FROM jobs_active
    -- A producer may not read `generation`, which only matters for debounced jobs.
    CROSS JOIN LATERAL (SELECT id, tenant_id, job_name, idempotency_key, meta, created_at, started_at, 1 AS generation) AS own
    WHERE jobs_active.id = twin.id
    LIMIT 1
) AS job
