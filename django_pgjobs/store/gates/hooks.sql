-- finish/declare_hooks: store the declared hooks: the job that runs when another job becomes dead.
--
-- job_names     text[]      every declared job, ascending, so that two workers cannot deadlock
-- hook_names    text[]      null for no hook; all arrays have the same length
-- arguments     text[]      the names of the hook's parameters, comma-separated; null if it takes any
-- queues        text[]      the hook's queue
-- priorities    smallint[]  the hook's priority
-- max_attempts  int[]       the hook's maximum number of attempts
-- versions      smallint[]  the version of the hook's arguments
--
-- Unchanged rows are not written.
--
-- Returns nothing.
-- Locks   the rows of job_hooks that change, waiting, until commit.
WITH given AS MATERIALIZED (
    SELECT declared.job_name,
        declared.hook_name,
        string_to_array(declared.arguments, ',') AS arguments,
        declared.queue_name,
        declared.priority,
        declared.max_attempts,
        declared.version
    FROM unnest(
        %(job_names)s::text[],
        %(hook_names)s::text[],
        %(arguments)s::text[],
        %(queues)s::text[],
        %(priorities)s::smallint[],
        %(max_attempts)s::integer[],
        %(versions)s::smallint[]
    ) AS declared (job_name, hook_name, arguments, queue_name, priority, max_attempts, version)
),
removed AS (
    DELETE FROM job_hooks
    USING given
    WHERE job_hooks.job_name = given.job_name
        AND given.hook_name IS NULL
)
INSERT INTO job_hooks AS known (job_name, hook_name, arguments, queue_name, priority, max_attempts, version)
SELECT given.job_name,
    @hook_options(given)
FROM given
WHERE given.hook_name IS NOT NULL
ORDER BY given.job_name
ON CONFLICT (job_name) DO UPDATE
SET hook_name = excluded.hook_name,
    arguments = excluded.arguments,
    queue_name = excluded.queue_name,
    priority = excluded.priority,
    max_attempts = excluded.max_attempts,
    version = excluded.version
WHERE (@hook_options(known))
    IS DISTINCT FROM (@hook_options(excluded))


-- administer/declare_task_hooks: store the on_failure hook of the given Celery tasks, unless a worker already has.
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


-- administer/mark_skipped_hooks: lock jobs that the caller is about to cancel, and mark them to end without their hooks.
--
-- ids  bigint[]
--
-- Returns `job_id` of each job that was marked, twice if it is in a batch.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
INSERT INTO job_keys (@key_columns())
SELECT mark.tenant_id, mark.job_name, mark.idempotency_key, mark.job_id, mark.taken_at, mark.expires_at
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT jobs_active.id, jobs_active.batch_id, jobs_active.generation
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
    FOR UPDATE SKIP LOCKED
) AS job
CROSS JOIN LATERAL (
    @skip_marks(job, statement_timestamp())
) AS mark (tenant_id, job_name, idempotency_key, job_id, taken_at, expires_at)
RETURNING job_keys.job_id


-- administer/find_hook_jobs: find the on_failure jobs that were enqueued with the arguments of the given jobs.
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


-- administer/withdraw_hooks: lock the on_failure jobs of redriven jobs that are not under way, and take back their cause.
--
-- ids  bigint[]  jobs that this transaction has redriven
--
-- The caller cancels them. Their saved outcome stops counting as a failure, so that a redrive of all cancelled jobs
-- can't run them. This leaves alone a hook that an operator has redriven, and the one that does Celery's bookkeeping.
--
-- Returns `job_id` of each.
-- Locks   jobs_active rows, SKIP LOCKED, and their job_dependencies rows, until commit.
-- Index   job_dependencies_parent, jobs_active_pkey
WITH waiting AS MATERIALIZED (
    SELECT edge.job_id, edge.parent_id
    FROM job_dependencies AS edge
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = edge.job_id
            AND NOT @is_under_way(jobs_active)
            AND jobs_active.generation = 0
            AND jobs_active.job_name <> @SETTLE
        FOR UPDATE SKIP LOCKED
    ) AS hook
    WHERE edge.parent_id = ANY (%(ids)s::bigint[])
        AND edge.wants = 'failure'
        AND @is_hook(edge)
)
UPDATE job_dependencies
SET fingerprint = @unneeded()
FROM waiting
WHERE job_dependencies.job_id = waiting.job_id
    AND job_dependencies.parent_id = waiting.parent_id
RETURNING job_dependencies.job_id


-- gates/find_awaited_hooks: find the unfinished on_failure jobs of earlier jobs that had the keys of some claimed jobs.
--
-- ids  bigint[]
--
-- A hook that was running or snoozing at the enqueue doesn't count. It may have enqueued the job, or be waiting for it.
-- Nor does a redrive: a redriven hook waits for its own job, and a redriven job has cancelled its hook.
--
-- Returns `id` of each job that has to wait, and the `hook_id` of the newest such hook.
-- Locks   nothing.
-- Index   jobs_active_pkey, job_places_pkey, job_attempts_pkey
SELECT job.id,
    awaited.job_id AS hook_id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
JOIN jobs_active AS job ON @has_id(job, wanted.id)
CROSS JOIN LATERAL (
    SELECT job_places.job_id
    FROM job_places
    WHERE job_places.gate = @hooks_of_key(job)
        AND (
            SELECT hook.generation = 0 AND CASE
                    WHEN hook.started_at IS NULL OR hook.started_at > job.created_at THEN true
                    WHEN hook.locked_at <= job.created_at THEN false
                    -- It was awaiting the retry of a failed attempt.
                    ELSE (
                        SELECT tried.outcome <> 'snoozed' AND tried.finished_at < job.created_at
                        FROM job_attempts AS tried
                        WHERE tried.job_id = hook.id AND tried.started_at <= job.created_at
                        ORDER BY tried.claim DESC
                        LIMIT 1
                    )
                END
            FROM jobs_active AS hook
            WHERE hook.id = job_places.job_id
        )
    ORDER BY job_places.place DESC
    LIMIT 1
) AS awaited
WHERE job.generation = 0
