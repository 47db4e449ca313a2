-- share_keys: record the keys of jobs that do not hold them in the unique index.
--
-- ids        bigint[]
-- key_gates  text[]    of the same length; see pgjobs_jobs_with_key
--
-- The job's `meta` gets a copy of the gate, for redrive_jobs and lock_outdated.
--
-- Returns nothing.
-- Locks   only rows that the caller has written or locked.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT shared.gate,
        shared.id
    FROM unnest(%(key_gates)s::text[], %(ids)s::bigint[]) AS shared (gate, id)
),
copied AS (
    UPDATE jobs_active
    SET meta = coalesce(jobs_active.meta, '{}') || jsonb_build_object('key_gate', given.gate)
    FROM given
    WHERE jobs_active.id = given.id
        AND jobs_active.meta ->> 'key_gate' IS NULL
)
INSERT INTO job_places (gate, job_id)
SELECT given.gate,
    given.id
FROM given
