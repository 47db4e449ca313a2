-- share_keys: record the keys of jobs that do not hold them in the unique index.
--
-- ids        bigint[]
-- key_gates  text[]    of the same length; see pgjobs_jobs_with_key
-- keys       text[]    null for a debounced job, which never has duplicates
--
-- The job's `meta` gets a copy of both, which stays with it in the history.
--
-- Returns nothing.
-- Locks   only rows that the caller has written or locked.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT shared.gate,
        shared.shared_key,
        shared.id
    FROM unnest(%(key_gates)s::text[], %(keys)s::text[], %(ids)s::bigint[]) AS shared (gate, shared_key, id)
),
copied AS (
    UPDATE jobs_active
    SET meta = coalesce(jobs_active.meta, '{}')
        || jsonb_strip_nulls(jsonb_build_object('key_gate', given.gate, 'shared_key', given.shared_key))
    FROM given
    WHERE jobs_active.id = given.id
        AND jobs_active.meta ->> 'key_gate' IS NULL
)
INSERT INTO job_places (gate, job_id)
SELECT given.gate,
    given.id
FROM given
