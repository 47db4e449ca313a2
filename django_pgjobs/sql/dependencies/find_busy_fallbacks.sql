-- find_busy_fallbacks: find the jobs that can't be redriven, because a fallback is doing their work.
--
-- ids  bigint[]
--
-- Returns `id` of each, and `fallback_id`.
-- Index   jobs_active_pkey
SELECT released.id,
    released.fallback_id
FROM (
    @fallbacks(%(ids)s::bigint[])
) AS released
WHERE (SELECT @is_under_way(job) FROM jobs_active AS job WHERE job.id = released.fallback_id)
