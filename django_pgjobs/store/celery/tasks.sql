-- celery_tasks/check_task: tell whether the claimed job of a Celery task may start.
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


-- celery_tasks/acknowledge_task: like check_task, and make this the job's only attempt.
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


-- celery_tasks/save_retry: store the retry that a running task has asked for, in case its attempt is cut short.
--
-- id           bigint
-- fence_token  bigint    of the attempt
-- payload      jsonb     the retry's message
-- delay        interval  until the retry is due
--
-- See the fragment saved_retry_at. This doesn't wait for the job's row, because the task's own
-- transaction may have locked it.
--
-- Returns the `payload` that the job had, or no row if the lease is lost or the row is locked.
-- Locks   the job's row, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id, job.payload
    FROM jobs_active AS job
    WHERE job.id = %(id)s::bigint
        AND job.fence_token = %(fence_token)s::bigint
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE jobs_active AS job
SET payload = %(payload)s::jsonb,
    meta = job.meta || jsonb_build_object(
        'celery_retry',
        jsonb_build_object('fence_token', job.fence_token, 'at', statement_timestamp() + %(delay)s::interval)
    )
FROM held
WHERE @has_id(job, held.id)
RETURNING held.payload::text AS payload


-- celery_tasks/withdraw_retry: undo save_retry, for a retry that gets a job of its own.
--
-- id           bigint
-- fence_token  bigint  of the attempt
-- payload      jsonb   what save_retry has returned
--
-- Returns the job's `id`, or no row if the lease is lost.
-- Locks   the job's row, waiting, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active AS job
SET payload = %(payload)s::jsonb,
    meta = job.meta - 'celery_retry'
WHERE job.id = %(id)s::bigint
    AND job.fence_token = %(fence_token)s::bigint
RETURNING job.id


-- celery_tasks/revoke_tasks: record that Celery tasks are revoked, whether or not they have a job yet.
--
-- keys  text[]  task ids, or the keys of stamps
--
-- Returns nothing.
-- Locks   the rows of these revocations, waiting, in ascending order, until commit.
-- Index   pgjobs_celery_revocations_pkey
INSERT INTO pgjobs_celery_revocations (key, revoked_at)
SELECT DISTINCT given.key, statement_timestamp()
FROM unnest(%(keys)s::text[]) AS given (key)
ORDER BY given.key
ON CONFLICT (key) DO UPDATE
SET revoked_at = excluded.revoked_at


-- celery_tasks/prune_revocations: delete up to `limit` revocations that have expired.
--
-- lifetime  interval  how long a revocation lasts
-- limit     int
--
-- Returns nothing.
-- Locks   the deleted rows, SKIP LOCKED, until commit.
-- Index   pgjobs_celery_revocations_age
DELETE FROM pgjobs_celery_revocations
WHERE key = ANY (
    ARRAY(
        SELECT expired.key
        FROM pgjobs_celery_revocations AS expired
        WHERE expired.revoked_at < statement_timestamp() - %(lifetime)s::interval
        ORDER BY expired.revoked_at
        LIMIT %(limit)s::integer
        FOR UPDATE SKIP LOCKED
    )
)


-- celery_tasks/find_sent_task: tell whether a send was committed, although its response was lost.
--
-- task_id   text
-- job_name  text
-- queue     text
-- after_id  bigint    the sender's own job, which has the same task id after replace(); or 0
-- within    interval  how long ago the send began, at most
--
-- The task may have finished by now. The history has no index on task ids, so only the newest jobs
-- with this name are read.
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


-- celery_tasks/read_transaction_id: identify the open transaction.
--
-- Returns its id as text, or null if it has written nothing.
-- Locks   nothing.
SELECT pg_current_xact_id_if_assigned()::text AS transaction_id


-- celery_tasks/find_task_jobs: find the unfinished jobs of Celery tasks.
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


-- celery_tasks/was_cancelled_by_erasure: check whether an erasure cancelled a job, whose data may not be erased yet.
--
-- id  bigint
--
-- Returns one boolean.
-- Index   jobs_completed_pkey
SELECT EXISTS (SELECT FROM @finished_rows(ARRAY[%(id)s::bigint]) AS job WHERE @was_cancelled_by_erasure(job))


-- celery_tasks/is_task_next: check whether a Celery task is at the front of a queue.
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


-- celery_tasks/list_unserved_queues: list the queues that have pending jobs, and no live worker.
--
-- unresponsive_after  interval  how long after its last heartbeat a worker still counts
--
-- Returns `queue_name` of each.
-- Index   jobs_active_claim
SELECT DISTINCT pending.queue_name
FROM (@pending_queues(NULL::integer)) AS pending
WHERE NOT EXISTS (
    SELECT FROM job_workers
    WHERE pending.queue_name = ANY (job_workers.queues)
        AND job_workers.heartbeat_at > statement_timestamp() - %(unresponsive_after)s::interval
)
