-- find_chosen_jobs: find jobs by id, whether finished or not.
--
-- ids      bigint[]
-- tenants  bigint[]  only jobs of these tenants; null: any
--
-- Returns one row like find_unfinished_jobs: `ids` (ascending), their `tenants`, `exceptions` (how many are
-- running, or have an idempotency key that an unfinished job holds), `last_id` (null) and `examined` (0).
-- Index   jobs_active_pkey, jobs_active_idempotency; jobs_completed_pkey in every partition
WITH wanted AS MATERIALIZED (
    SELECT unnest(%(ids)s::bigint[]) AS id
),
chosen AS MATERIALIZED (
    SELECT job.id,
        job.tenant_id,
        job.is_exception
    FROM wanted
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.tenant_id,
            jobs_active.status = 'running' AS is_exception
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
        LIMIT 1
    ) AS job
    UNION ALL
    SELECT job.id,
        job.tenant_id,
        holder.id IS NOT NULL
    FROM wanted
    CROSS JOIN LATERAL (
        SELECT jobs_completed.id,
            jobs_completed.tenant_id,
            jobs_completed.job_name,
            jobs_completed.idempotency_key
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
        LIMIT 1
    ) AS job
    LEFT JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.tenant_id = job.tenant_id
            AND jobs_active.job_name = job.job_name
            AND jobs_active.idempotency_key = job.idempotency_key
        LIMIT 1
    ) AS holder ON true
)
SELECT coalesce(array_agg(chosen.id ORDER BY chosen.id), '{}') AS ids,
    coalesce(array_agg(DISTINCT chosen.tenant_id), '{}') AS tenants,
    count(*) FILTER (WHERE chosen.is_exception)::integer AS exceptions,
    NULL::bigint AS last_id,
    0 AS examined
FROM chosen
WHERE %(tenants)s::bigint[] IS NULL
    OR chosen.tenant_id = ANY (%(tenants)s::bigint[])
