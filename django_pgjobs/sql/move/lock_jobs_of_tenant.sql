-- lock_jobs_of_tenant: find the jobs that have to move with a tenant, and lock the unfinished ones.
--
-- tenant_id  bigint
-- pinned     text[]  queues that are pinned to a shard, regardless of tenant
--
-- A job moves if it is unfinished, can be redriven, or holds a key for a period. This scans all of
-- jobs_active, because an index for it would slow down every job.
--
-- Returns `id` of each.
-- Locks   jobs_active rows in ascending order, until commit. The caller limits the wait.
WITH unfinished AS MATERIALIZED (
    SELECT job.id
    FROM jobs_active AS job
    WHERE job.tenant_id = %(tenant_id)s::bigint
        AND job.queue_name <> ALL (%(pinned)s::text[])
    ORDER BY job.id
    FOR UPDATE
)
SELECT unfinished.id
FROM unfinished
UNION
SELECT job.id
FROM jobs_completed AS job
WHERE job.tenant_id = %(tenant_id)s::bigint
    AND job.queue_name <> ALL (%(pinned)s::text[])
    AND (
        job.status > 'completed'
        OR job.id IN (SELECT job_keys.job_id FROM job_keys WHERE job_keys.tenant_id = %(tenant_id)s::bigint)
    )
