-- declare_task_hooks: give the hook of Celery tasks to those of these tasks that no worker has declared.
--
-- ids  bigint[]  unfinished jobs
--
-- Returns nothing.
-- Locks   the new rows of job_hooks, waiting, in the order of their names, until commit.
-- Index   jobs_active_pkey
INSERT INTO job_hooks (job_name, hook_name, arguments, queue_name, priority, max_attempts, version)
SELECT DISTINCT task.job_name,
    @hook_options(hook)
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT jobs_active.job_name
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
        AND @is_celery_task(jobs_active)
    LIMIT 1
) AS task
CROSS JOIN (SELECT @hook_options(job_hooks) FROM job_hooks WHERE job_hooks.hook_name = @SETTLE LIMIT 1) AS hook
WHERE NOT EXISTS (SELECT FROM job_hooks WHERE job_hooks.job_name = task.job_name)
ORDER BY task.job_name
ON CONFLICT (job_name) DO NOTHING
