-- find_task_jobs: find the unfinished jobs of Celery tasks.
--
-- task_ids  text[]
--
-- A task has two jobs while the one that has replaced it, or sent its retry elsewhere, is finishing.
--
-- Returns the `id` of each job.
-- Locks   nothing.
-- Index   jobs_active_celery_task
SELECT jobs_active.id
FROM jobs_active
WHERE jobs_active.meta ->> 'celery' = ANY (%(task_ids)s::text[])
