-- find_orphaned_claims: find attempts that their own worker does not know about.
--
-- worker_id     text
-- fence_tokens  bigint[]  of the worker's attempts in flight
-- limit         int       at least 1
--
-- A claim can commit and its response be lost. Only the claimer's thread may run this: only there is every
-- earlier attempt either in flight, finished, about to be requeued, or orphaned.
--
-- Returns `id` and `fence_token` of each.
-- Index   jobs_active_running
SELECT jobs_active.id,
    jobs_active.fence_token
FROM jobs_active
WHERE @is_running(jobs_active)
    AND jobs_active.locked_by = %(worker_id)s::text
    AND jobs_active.fence_token <> ALL (%(fence_tokens)s::bigint[])
LIMIT %(limit)s::integer
