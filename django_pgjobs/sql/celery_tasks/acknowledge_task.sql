-- acknowledge_task: like check_task, and make this the job's only attempt.
--
-- id           bigint
-- fence_token  bigint    of the attempt
-- task_id      text
-- stamps       text[]    the keys of the task's stamps; null if it has none
-- lifetime     interval  how long a revocation lasts
--
-- This is Celery's early acknowledgment. Only the worker knows that a task has no acks_late, so its job
-- is enqueued with more attempts. See fragments/starts.sql.
--
-- Returns `is_cancelled`, `is_redriven` and `is_revoked`, or no row if the lease is lost.
-- Locks   the job's row, waiting, until commit.
-- Index   jobs_active_pkey, pgjobs_celery_revocations_pkey
UPDATE jobs_active AS job
SET @use_only_attempt()
WHERE job.id = %(id)s::bigint
    AND job.fence_token = %(fence_token)s::bigint
    AND @commits_durably()
RETURNING @task_state(job, array_append(%(stamps)s::text[], %(task_id)s::text), %(lifetime)s::interval)
