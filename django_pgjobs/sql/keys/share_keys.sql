-- share_keys: record the keys of jobs that do not hold them in the unique index.
--
-- ids        bigint[]
-- key_gates  text[]    of the same length; see pgjobs_jobs_with_key
-- keys       text[]    null for a debounced job, which never has duplicates
-- formers    jsonb[]   the gates of a debounced job's key by its former names, for keep_debounced; or null
--
-- The job's `meta` gets a copy of these, which stays with it in the history.
--
-- Returns nothing.
-- Locks   rows that the caller has written or locked; a slot and its job_keys rows, until commit.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT shared.gate,
        shared.shared_key,
        shared.former_gates,
        shared.id
    FROM unnest(%(key_gates)s::text[], %(keys)s::text[], %(formers)s::jsonb[], %(ids)s::bigint[])
        AS shared (gate, shared_key, former_gates, id)
),
copied AS (
    UPDATE jobs_active
    SET meta = coalesce(jobs_active.meta, '{}')
        || jsonb_strip_nulls(jsonb_build_object('key_gate', given.gate, 'shared_key', given.shared_key, 'former_gates', given.former_gates))
    FROM given
    WHERE @has_id(jobs_active, given.id)
        AND jobs_active.meta ->> 'key_gate' IS NULL
    RETURNING jobs_active.tenant_id, jobs_active.job_name, jobs_active.idempotency_key, given.gate, given.shared_key
),
-- Only a unique index shows probe_sharers what its snapshot hides. Each transaction takes a free slot, so that
-- jobs with different parents don't wait for each other. Only they need a marker: a replace writes a record.
marked AS (
    INSERT INTO job_keys (@key_columns())
    SELECT DISTINCT ON (copied.gate) copied.tenant_id, copied.job_name,
        copied.gate || '/' || coalesce((SELECT slot FROM @marker_slots() WHERE pg_try_advisory_xact_lock(1785881963, slot) LIMIT 1), 0),
        0, statement_timestamp(), statement_timestamp() + interval '1 day'
    FROM copied
    WHERE copied.shared_key IS NOT NULL
        AND copied.idempotency_key IS NOT NULL
    ORDER BY copied.gate
    ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE SET expires_at = excluded.expires_at
)
INSERT INTO job_places (gate, job_id)
SELECT given.gate,
    given.id
FROM given
