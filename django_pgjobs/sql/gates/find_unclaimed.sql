-- find_unclaimed: find which of the given unblocked jobs are still pending.
--
-- ids  bigint[]
--
-- Returns `id` and `tenant_id` of each.
-- Index   jobs_active_pkey
SELECT job.id,
    job.tenant_id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.status
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
    LIMIT 1
) AS job
WHERE job.status = 'pending'
