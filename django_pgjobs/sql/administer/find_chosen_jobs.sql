-- find_chosen_jobs: find jobs by id, whether finished or not.
--
-- ids      bigint[]
-- tenants  bigint[]  only jobs of these tenants; null: any
--
-- Returns one row like find_unfinished_jobs: `ids` (ascending), their `tenants`, how many are `running`,
-- `last_id` (null) and `examined` (0).
-- Index   jobs_active_pkey; jobs_completed_pkey
WITH chosen AS MATERIALIZED (
    SELECT job.id, job.tenant_id, job.status FROM jobs_active AS job WHERE job.id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT job.id, job.tenant_id, job.status FROM @finished_jobs(%(ids)s::bigint[]) AS job
)
SELECT coalesce(array_agg(chosen.id ORDER BY chosen.id), '{}') AS ids,
    coalesce(array_agg(DISTINCT chosen.tenant_id), '{}') AS tenants,
    count(*) FILTER (WHERE chosen.status = 'running')::integer AS running,
    NULL::bigint AS last_id,
    0 AS examined
FROM chosen
WHERE @is_of_tenants(chosen)
