-- lock_jobs_of_tenant: find the jobs of a tenant that still matter, and lock the unfinished ones.
--
-- tenant_id  bigint
-- pinned     text[]  queues that have a shard of their own, whatever the tenant
--
-- Those that are unfinished, that can be redriven, or that hold a key for a period. It reads all of
-- jobs_active: an index for this would cost every job.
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
