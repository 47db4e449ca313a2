-- find_cancelled: find out which of some jobs have been cancelled, or have completed after a replace.
--
-- ids  bigint[]
--
-- Returns `id` and `completed_at` of each.
-- Index   jobs_active_pkey, jobs_completed_pkey
SELECT ended.id, ended.completed_at
FROM @finished_jobs(%(ids)s::bigint[]) AS ended
WHERE ended.status = 'cancelled' OR @is_unneeded(ended)
