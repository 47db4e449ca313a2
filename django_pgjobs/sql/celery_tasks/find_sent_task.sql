-- find_sent_task: tell whether a send was committed, although its response was lost.
--
-- task_id   text
-- job_name  text
-- queue     text
-- after_id  bigint    the sender's own job, which has the same task id after replace(); or 0
-- within    interval  how long ago the send began, at most
--
-- The task may have finished by now. The history has no index on task ids, so only its end is read.
--
-- Returns the `id` of the task's job, or no row.
-- Locks   nothing.
-- Index   jobs_active_celery_task, jobs_completed_job
SELECT job.id
FROM (
    SELECT id, job_name, queue_name, created_at, meta
    FROM jobs_active
    UNION ALL (
        SELECT id, job_name, queue_name, created_at, meta
        FROM jobs_completed
        WHERE job_name = %(job_name)s::text
        ORDER BY id DESC
        LIMIT 100000
    )
) AS job
WHERE job.meta ->> 'celery' = %(task_id)s::text
    AND job.job_name = %(job_name)s::text
    AND job.queue_name = %(queue)s::text
    AND job.id > %(after_id)s::bigint
    AND job.created_at > statement_timestamp() - %(within)s::interval
LIMIT 1
