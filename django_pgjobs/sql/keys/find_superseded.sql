-- find_superseded: find the claimed jobs that must not start, because another job has newer arguments.
--
-- ids  bigint[]
--
-- Returns `id` of each.
-- Index   jobs_active_pkey, job_keys_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE (
    -- Until its first start, a debounced job gets the latest arguments instead: see lock_outdated.
    SELECT NOT (@is_debounced(job) AND job.generation = 0 AND job.started_at = job.locked_at AND NOT @has_message(job))
        AND @is_superseded(job)
    FROM jobs_active AS job
    WHERE job.id = wanted.id
)
