-- check_task: tell whether the claimed job of a Celery task may start.
--
-- id           bigint
-- fence_token  bigint    of the attempt
-- task_id      text
-- stamps       text[]    the keys of the task's stamps; null if it has none
-- lifetime     interval  how long a revocation lasts
--
-- A redrive overrules the revocations that are older than the job's first start after it.
--
-- Returns `is_cancelled`, `is_redriven` and `is_revoked`, or no row if the lease is lost.
-- Locks   nothing.
-- Index   jobs_active_pkey, pgjobs_celery_revocations_pkey
SELECT job.cancel_requested AS is_cancelled,
    job.generation > 0 AS is_redriven,
    EXISTS (
        SELECT FROM pgjobs_celery_revocations AS revoked
        WHERE revoked.key = ANY (array_append(%(stamps)s::text[], %(task_id)s::text))
            AND revoked.revoked_at + %(lifetime)s::interval > statement_timestamp()
            AND (job.generation = 0 OR revoked.revoked_at > job.started_at)
    ) AS is_revoked
FROM jobs_active AS job
WHERE job.id = %(id)s::bigint
    AND job.fence_token = %(fence_token)s::bigint
