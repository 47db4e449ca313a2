-- find_taken_keys: find the jobs that can't have their keys under a new name.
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
