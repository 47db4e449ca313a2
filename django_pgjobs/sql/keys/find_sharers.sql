-- find_sharers: find the duplicates of new jobs that the unique index would not show.
--
-- tenant_ids        bigint[]
-- job_names         text[]     of the same length, as all that follow
-- idempotency_keys  text[]
-- key_gates         text[]
-- have_parents      boolean[]
--
-- Returns `position` (from 1) of each job that has one, and the `holder_id` to return in its place, or null if
-- the jobs have different parents.
-- Index   job_places_pkey, jobs_active_idempotency, jobs_active_pkey
SELECT wanted.position,
    CASE WHEN NOT wanted.has_parents THEN @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.idempotency_key) END AS holder_id
FROM unnest(
    %(tenant_ids)s::bigint[],
    %(job_names)s::text[],
    %(idempotency_keys)s::text[],
    %(key_gates)s::text[],
    %(have_parents)s::boolean[]
) WITH ORDINALITY AS wanted (tenant_id, job_name, idempotency_key, key_gate, has_parents, position)
WHERE CASE
    WHEN (SELECT true FROM job_places WHERE job_places.gate = wanted.key_gate AND (
        SELECT NOT @is_too_late(job, statement_timestamp()) FROM jobs_active AS job WHERE job.id = job_places.job_id
    ) LIMIT 1) THEN true
    WHEN wanted.has_parents THEN @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.idempotency_key) IS NOT NULL
END
