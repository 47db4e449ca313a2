-- is_task_next: check whether a Celery task is at the front of a queue.
--
-- queue  text  a queue that no job or task declares
--
-- Returns one boolean, which is null if the queue is empty or paused.
-- Index   jobs_active_claim, the primary key
SELECT (
    SELECT coalesce(@is_celery_task(job), false)
    FROM jobs_active AS job
    WHERE job.id = (SELECT min(front.job_id) FROM tenants_with_jobs(%(queue)s::text, -1, 1) AS front)
) AS is_task
