-- check_task: tell whether the claimed job of a Celery task may start.
--
-- id           bigint
-- fence_token  bigint    of the attempt
-- task_id      text
-- stamps       text[]    the keys of the task's stamps; null if it has none
-- lifetime     interval  how long a revocation lasts
--
-- Returns `is_cancelled`, `is_redriven` and `is_revoked`, or no row if the lease is lost.
-- Locks   nothing.
-- Index   jobs_active_pkey, pgjobs_celery_revocations_pkey
SELECT @task_state(job, array_append(%(stamps)s::text[], %(task_id)s::text), %(lifetime)s::interval)
FROM jobs_active AS job
WHERE job.id = %(id)s::bigint
    AND job.fence_token = %(fence_token)s::bigint
