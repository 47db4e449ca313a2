-- lock_debounced: lock one job for each key that has not started, and that no other session has locked.
--
-- tenant_ids        bigint[]
-- job_names         text[]    of the same length, as all that follow
-- idempotency_keys  text[]    no key of a tenant and name twice
-- key_gates         text[]    see pgjobs_jobs_with_key
--
-- Never waits. A caller that gets no job inserts one, which may cause an extra run but never a missed one.
-- A job with dependencies is left alone, because the new one has none.
--
-- Returns `position` (from 1) and `id`.
-- Locks   jobs_active rows, and job_places rows of jobs that are gone, SKIP LOCKED, until commit.
-- Index   jobs_active_idempotency, jobs_active_pkey
WITH gone AS MATERIALIZED (
    SELECT job_places.gate,
        job_places.place
    FROM job_places
    WHERE job_places.gate = ANY (%(key_gates)s::text[])
        AND NOT @is_unfinished(job_places.job_id)
    FOR UPDATE SKIP LOCKED
),
swept AS (
    DELETE FROM job_places
    USING gone
    WHERE job_places.gate = gone.gate
        AND job_places.place = gone.place
),
locked AS MATERIALIZED (
    SELECT wanted.position,
        job.id
    FROM unnest(
        %(tenant_ids)s::bigint[],
        %(job_names)s::text[],
        %(idempotency_keys)s::text[],
        %(key_gates)s::text[]
    ) WITH ORDINALITY AS wanted (tenant_id, job_name, idempotency_key, key_gate, position)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = ANY (
                ARRAY(
                    SELECT twin.id
                    FROM pgjobs_jobs_with_key(
                        wanted.tenant_id, wanted.job_name, wanted.idempotency_key, wanted.key_gate
                    ) AS twin
                )
            )
            AND NOT @has_started(jobs_active)
            AND NOT @has_expired(jobs_active, statement_timestamp())
            AND NOT @is_parent_gate(jobs_active.held_by)
        LIMIT 1
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
SELECT locked.position,
    locked.id
FROM locked
