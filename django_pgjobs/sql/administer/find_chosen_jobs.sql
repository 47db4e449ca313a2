-- find_chosen_jobs: find jobs by id, whether finished or not.
--
-- ids      bigint[]
-- tenants  bigint[]  only jobs of these tenants; null: any
--
-- Returns one row like find_unfinished_jobs: `ids` (ascending), their `tenants`, how many are `running`,
-- `last_id` (null) and `examined` (0).
-- Index   jobs_active_pkey; jobs_completed_pkey in every partition
WITH chosen AS MATERIALIZED (
    SELECT wanted.id,
        job.tenant_id,
        job.status
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.tenant_id, jobs_active.status FROM jobs_active WHERE jobs_active.id = wanted.id
        UNION ALL
        SELECT jobs_completed.tenant_id, jobs_completed.status FROM jobs_completed WHERE jobs_completed.id = wanted.id
        LIMIT 1
    ) AS job
)
SELECT coalesce(array_agg(chosen.id ORDER BY chosen.id), '{}') AS ids,
    coalesce(array_agg(DISTINCT chosen.tenant_id), '{}') AS tenants,
    count(*) FILTER (WHERE chosen.status = 'running')::integer AS running,
    NULL::bigint AS last_id,
    0 AS examined
FROM chosen
WHERE %(tenants)s::bigint[] IS NULL
    OR chosen.tenant_id = ANY (%(tenants)s::bigint[])
