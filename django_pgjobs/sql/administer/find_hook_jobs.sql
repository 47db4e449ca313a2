-- find_hook_jobs: find the on_failure jobs that were enqueued with the arguments of the given jobs.
--
-- ids  bigint[]  the failed jobs, which must still exist
--
-- While the parent exists, only a hook's dependency has a status, which enqueue_hook writes.
--
-- Returns `job_id` and `parent_id` of each.
-- Locks   nothing.
-- Index   job_dependencies_parent
SELECT job_dependencies.job_id,
    job_dependencies.parent_id
FROM job_dependencies
WHERE job_dependencies.parent_id = ANY (%(ids)s::bigint[])
    AND job_dependencies.wants = 'failure'
    AND job_dependencies.status IS NOT NULL
