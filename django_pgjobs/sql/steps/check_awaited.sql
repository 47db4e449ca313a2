-- check_awaited: check whether the job or batch that a job waits for is unfinished.
--
-- job_id      bigint  the waiting job
-- awaited_id  bigint
-- kind        text    job or batch
--
-- Returns `is_circular`: it is or contains the waiting job or one of its group. Null if nothing is unfinished.
-- Index   jobs_active_pkey, jobs_active_batch
WITH @awaited_jobs(%(kind)s::text, %(awaited_id)s::bigint)
SELECT bool_or(
    (unfinished.id = waiter.id OR (unfinished.tenant_id, unfinished.group_key) = (waiter.tenant_id, waiter.group_key)) IS TRUE
) AS is_circular
FROM unfinished
LEFT JOIN jobs_active AS waiter ON waiter.id = %(job_id)s::bigint
