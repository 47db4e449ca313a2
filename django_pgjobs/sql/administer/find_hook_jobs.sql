-- find_hook_jobs: find the jobs that on_failure has enqueued with the arguments of others.
--
-- ids  bigint[]  of those others, which still exist
--
-- While its parent exists, only the dependency of a hook has a status: enqueue_hook writes it.
--
-- Returns `job_id` of each.
-- Locks   nothing.
-- Index   job_dependencies_parent
SELECT job_dependencies.job_id
FROM job_dependencies
WHERE job_dependencies.parent_id = ANY (%(ids)s::bigint[])
    AND job_dependencies.wants = 'failure'
    AND job_dependencies.status IS NOT NULL
