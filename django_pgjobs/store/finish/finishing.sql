-- finish/start_attempts: record that the handler of jobs with max_attempts = 1 is about to be called.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
--
-- Safe to repeat. See fragments/starts.sql.
--
-- Returns the `id` of each job that may start. The others have lost their lease, or their row is locked.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id
    FROM @given_claims()
    CROSS JOIN LATERAL @try_lock_if(given.id, jobs_active.fence_token = given.fence_token) AS job
)
UPDATE jobs_active
SET @use_only_attempt()
WHERE jobs_active.id = ANY (ARRAY(SELECT held.id FROM held))
    AND @commits_durably()
RETURNING jobs_active.id


-- finish/complete_jobs: record successful attempts, and move their jobs to the history.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- results       jsonb[]   the handlers' results; a null or missing element means none
-- logs          text[]    the captured logs; a null or missing element means none
-- cleaned       jsonb[]   the arguments and meta that had secrets, without them; a null or missing element means none
-- successors    bigint[]  the jobs that have taken over their dependents; a null or missing element means none
-- is_settled    boolean   the caller has locked the jobs, and dealt with their dependents
-- worker_id     text
-- now           timestamptz  null for the server's clock; only tests pass a value
--
-- Only the owner of a running attempt can move its job. A job that was cancelled or replaced in the meantime is left to
-- lock_overtaken, because its success must not unblock its dependents.
--
-- Returns `id`, `status` (completed) and `batch_id` (null if it cannot have dependents)
-- of each job that was moved. For the others, see resolve_attempts.
-- Locks   the jobs' rows, waiting, in ascending id order if the plan preserves it.
-- Index   jobs_active_pkey
WITH finished AS (
    DELETE FROM jobs_active
    USING (
        SELECT unordered.id,
            unordered.fence_token,
            unordered.result,
            unordered.log,
            unordered.cleaned,
            unordered.successor_id
        FROM unnest(
            %(ids)s::bigint[],
            %(fence_tokens)s::bigint[],
            %(results)s::jsonb[],
            %(logs)s::text[],
            %(cleaned)s::jsonb[],
            %(successors)s::bigint[]
        ) AS unordered (id, fence_token, result, log, cleaned, successor_id)
        ORDER BY unordered.id
    ) AS given
    WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
        AND (%(is_settled)s::boolean OR NOT jobs_active.cancel_requested AND @replacement_of(jobs_active) IS NULL)
    RETURNING @completed_columns(jobs_active, given.cleaned),
        'completed' AS status,
        coalesce(%(now)s::timestamptz, clock_timestamp()) AS finished_at,
        NULL AS error_class,
        NULL AS error_message,
        CASE WHEN given.successor_id IS NOT NULL THEN @unneeded() END AS fingerprint,
        given.result,
        given.log,
        CASE WHEN given.successor_id IS NOT NULL THEN @SUPERSEDED_END END AS end_reason,
        given.successor_id AS cause_id,
        NULL AS cause_gate
)
@move_to_history(finished)
RETURNING id,
    status,
    @after_end(true) AS batch_id


-- finish/lock_overtaken: lock a job that complete_jobs has skipped, and read whether it was cancelled or replaced.
--
-- ids           bigint[]  one job
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- Returns `cancel_requested`, `is_irrevocable`, `is_superseded` and `replacement_id`, or no row if the lease is lost.
-- Locks   the job's row, waiting, until commit.
-- Index   jobs_active_pkey
SELECT job.cancel_requested,
    coalesce(@is_success_irrevocable(job), false) AS is_irrevocable,
    @is_superseded(job) AS is_superseded,
    @replacement_of(job) AS replacement_id
FROM @given_claims()
JOIN jobs_active AS job ON @is_owned_by(job, given, %(worker_id)s::text)
FOR UPDATE OF job


-- finish/lock_batches: lock the batches that a job belongs to, so that hand_over_dependents doesn't skip it.
--
-- id  bigint  a running job, which the caller has locked
--
-- Returns nothing useful.
-- Locks   job_batches rows, waiting, in ascending id order, until commit. A producer that adds to a batch doesn't conflict.
SELECT job_batches.id
FROM job_batches
WHERE job_batches.id = ANY (ARRAY(
    SELECT job.batch_id FROM jobs_active AS job WHERE job.id = %(id)s::bigint
    UNION ALL
    SELECT other.id FROM job_batches AS other WHERE other.outsiders <> '[]' AND other.outsiders @> to_jsonb(%(id)s::bigint)
))
ORDER BY job_batches.id
FOR NO KEY UPDATE


-- finish/lock_followers: lock the jobs that wait for a job's success, and the job's next run.
--
-- id  bigint  a running job, which the caller has locked
--
-- Returns `id` of each.
-- Locks   their rows, waiting, in ascending id order, until commit. See find_row_locked_jobs.
-- Index   jobs_active_pkey, job_dependencies_parent
SELECT follower.id
FROM jobs_active AS follower
WHERE follower.id = ANY ((SELECT @followers_of(job) FROM jobs_active AS job WHERE job.id = %(id)s::bigint)::bigint[])
ORDER BY follower.id
FOR UPDATE


-- finish/record_job: add a job to the history that succeeded without ever having a row in jobs_active.
--
-- id               bigint    from reserve_ids
-- job_name         text
-- queue            text
-- tenant_id        bigint
-- priority         smallint
-- payload          jsonb
-- cleaned          jsonb     the arguments and meta that had secrets, without them; null for none
-- payload_version  smallint
-- max_attempts     int
-- idempotency_key  text      identifies the message that the job came from
-- meta             jsonb     null for none
-- worker_id        text
-- began_at         timestamptz  on the server's clock
-- result           jsonb     null for none
-- log              text      null for none
--
-- Returns nothing.
-- Locks   only the new row.
INSERT INTO jobs_completed (
    id, job_name, queue_name, tenant_id, priority, payload, payload_version, max_attempts,
    idempotency_key, meta, locked_by, created_at, scheduled_at, started_at, locked_at,
    status, attempt, claims, fence_token, generation, completed_at, result, log
)
SELECT %(id)s::bigint, %(job_name)s::text, %(queue)s::text, %(tenant_id)s::bigint,
    %(priority)s::smallint, %(payload)s::jsonb || coalesce(%(cleaned)s::jsonb -> 'payload', '{}'),
    %(payload_version)s::smallint, %(max_attempts)s::integer,
    %(idempotency_key)s::text, coalesce(%(meta)s::jsonb || (%(cleaned)s::jsonb -> 'meta'), %(meta)s::jsonb, %(cleaned)s::jsonb -> 'meta'),
    %(worker_id)s::text, began_at, began_at, began_at, began_at,
    'completed', 1, 1, nextval('jobs_fence') << 16, 0, clock_timestamp(), %(result)s::jsonb, %(log)s::text
FROM (SELECT %(began_at)s::timestamptz AS began_at) AS given


-- finish/adopt_job: mark a job as claimed that was enqueued only after its first attempt had run.
--
-- id         bigint       enqueued in this transaction
-- worker_id  text
-- began_at   timestamptz  when the attempt started, on the server's clock
--
-- end_attempts follows in the same transaction, so no other session sees the job pending or running.
--
-- Returns the `fence_token` of the attempt.
-- Locks   the job's row, which this transaction has written.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET status = 'running',
    epoch = (SELECT last_value FROM jobs_running_epoch),
    attempt = 1,
    claims = 1,
    created_at = %(began_at)s::timestamptz,
    scheduled_at = %(began_at)s::timestamptz,
    started_at = %(began_at)s::timestamptz,
    locked_at = %(began_at)s::timestamptz,
    locked_by = %(worker_id)s::text,
    lease_expires = clock_timestamp(),
    fence_token = nextval('jobs_fence') << 16
WHERE id = %(id)s::bigint
    AND claims = 0
RETURNING fence_token


-- finish/resolve_attempts: tell lost responses from lost leases, for outcomes that were rejected.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- An outcome is rejected for one of two reasons: it was already recorded and the response was
-- lost, or the lease was lost and another process finished the attempt.
--
-- Returns `id`, `status`, `batch_id` and `outcome`, like end_attempts, of each job for which this attempt's own
-- outcome is recorded. An unfinished job may have moved on, so its status is the usual one after that outcome.
-- The reaper also records this worker's attempts as `lost`, but with its own error class.
-- LIMIT forces one index lookup per attempt: EXISTS could hash the whole history.
-- Index   jobs_completed_pkey, job_attempts_pkey, in every partition
SELECT given.id,
    coalesce(finished.status, CASE WHEN ending.outcome IN ('snoozed', 'released') THEN 'retryable' ELSE 'failed' END::job_status) AS status,
    finished.batch_id,
    coalesce(ending.outcome, 'completed') AS outcome
FROM @given_claims()
LEFT JOIN LATERAL (
    SELECT jobs_completed.status,
        jobs_completed.batch_id
    FROM jobs_completed
    WHERE jobs_completed.id = given.id
        AND jobs_completed.fence_token = given.fence_token
        AND jobs_completed.locked_by = %(worker_id)s::text
    LIMIT 1
) AS finished ON true
LEFT JOIN LATERAL (
    SELECT job_attempts.outcome
    FROM job_attempts
    WHERE job_attempts.job_id = given.id
        AND job_attempts.fence_token = given.fence_token
        AND job_attempts.worker_id = %(worker_id)s::text
        AND job_attempts.error_class IS DISTINCT FROM 'django_pgjobs.exceptions.LeaseLost'
    LIMIT 1
) AS ending ON true
WHERE finished.status = 'completed'
    OR ending.outcome IS NOT NULL


-- finish/find_force_stopped: find which of a worker's lost attempts an operator has force stopped.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- A force stop records the attempt with the error class of a lost lease,
-- but with the outcome cancelled. The reaper always writes the outcome lost.
--
-- Returns `fence_token` of each. LIMIT forces one index lookup per attempt.
-- Index   job_attempts_pkey, in every partition
SELECT given.fence_token
FROM @given_claims()
CROSS JOIN LATERAL (
    SELECT job_attempts.job_id
    FROM job_attempts
    WHERE job_attempts.job_id = given.id
        AND job_attempts.fence_token = given.fence_token
        AND job_attempts.worker_id = %(worker_id)s::text
        AND job_attempts.outcome = 'cancelled'
        AND job_attempts.error_class = 'django_pgjobs.exceptions.LeaseLost'
    LIMIT 1
) AS ending


-- finish/find_row_locked_jobs: find the jobs whose rows another session has locked.
--
-- ids  bigint[]
--
-- A job whose cancellation was requested also counts if one of its followers is locked: see lock_followers.
--
-- Returns `id` of each. Jobs that no longer exist are left out.
-- Locks   the other rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH needed AS MATERIALIZED (
    SELECT job.id, unnest(job.id || CASE WHEN job.cancel_requested THEN @followers_of(job) END) AS row_id
    FROM jobs_active AS job
    WHERE job.id = ANY (%(ids)s::bigint[])
),
free AS MATERIALIZED (
    SELECT job.id
    FROM jobs_active AS job
    WHERE job.id = ANY (ARRAY(SELECT needed.row_id FROM needed))
    FOR UPDATE SKIP LOCKED
)
SELECT DISTINCT needed.id
FROM needed
WHERE needed.row_id NOT IN (SELECT free.id FROM free)


-- finish/renew_leases: extend the leases of attempts, and find those that are lost or cancelled.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  all arrays have the same length
-- extends       boolean[] false only checks, so that the lease of a stalled handler expires
-- worker_id     text
-- lease         interval  from now
-- now           timestamptz  null for the server's clock; only tests pass a value
--
-- A job can be listed twice, if its worker lost it, claimed it again, and is running both attempts.
-- No indexed column is written. A row that is locked, because the job is being finished or
-- cancelled, is skipped: the heartbeat never waits for a lock.
--
-- Returns a row for each given attempt: `id`, `fence_token`, `is_owned` (false if the lease is lost),
-- `cancel_requested` and `is_inspected`.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT pairs.id,
        pairs.fence_token,
        pairs.extends
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(extends)s::boolean[]
    ) AS pairs (id, fence_token, extends)
),
held AS MATERIALIZED (
    SELECT job.id,
        job.fence_token
    FROM given
    CROSS JOIN LATERAL @try_lock_owned(given, %(worker_id)s::text) AS job
    WHERE given.extends
),
renewed AS (
    UPDATE jobs_active
    SET lease_expires = greatest(
            jobs_active.lease_expires,
            coalesce(%(now)s::timestamptz, clock_timestamp()) + %(lease)s::interval
        )
    FROM held
    WHERE @is_owned_by(jobs_active, held, %(worker_id)s::text)
    RETURNING jobs_active.id,
        jobs_active.fence_token,
        jobs_active.cancel_requested,
        jobs_active.inspect_until
)
SELECT given.id,
    given.fence_token,
    renewed.id IS NOT NULL OR seen.id IS NOT NULL AS is_owned,
    coalesce(renewed.cancel_requested, seen.cancel_requested, false) AS cancel_requested,
    coalesce(renewed.inspect_until > statement_timestamp(), false) AS is_inspected
FROM given
LEFT JOIN renewed ON renewed.id = given.id AND renewed.fence_token = given.fence_token
LEFT JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.cancel_requested
    FROM jobs_active
    WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
) AS seen ON renewed.id IS NULL


-- finish/report_progress: store the progress that the handlers of running jobs have reported.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  all arrays have the same length
-- progress      jsonb[]
-- worker_id     text
--
-- Separate from renew_leases, so that progress stays current however rarely leases are renewed.
-- No indexed column is written. A locked row is skipped, and reported again a second later.
--
-- Returns `fence_token` of each attempt whose progress was stored.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id,
        job.fence_token,
        given.progress
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(progress)s::jsonb[]
    ) AS given (id, fence_token, progress)
    CROSS JOIN LATERAL @try_lock_owned(given, %(worker_id)s::text) AS job
)
UPDATE jobs_active
SET progress = held.progress,
    advanced_at = CASE
        WHEN jobs_active.progress -> 'current' = held.progress -> 'current' THEN jobs_active.advanced_at
        ELSE statement_timestamp()
    END,
    (baseline, baseline_at) = (
        SELECT CASE WHEN report.continues THEN jobs_active.baseline ELSE (held.progress -> 'current')::float8 END,
            CASE WHEN report.continues THEN jobs_active.baseline_at ELSE statement_timestamp() END
        -- Take a new baseline in a new attempt, when the count goes down, and after a baseline of zero, because a
        -- handler may report zero and then jump to where it resumes.
        FROM (
            SELECT jobs_active.baseline <> 0 AND held.progress -> 'current' >= jobs_active.progress -> 'current' AS continues
        ) AS report
    )
FROM held
WHERE @is_owned_by(jobs_active, held, %(worker_id)s::text)
RETURNING jobs_active.fence_token


-- finish/check_leases: find a worker's attempts whose lease is lost, or whose job is cancelled or inspected.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- Cheaper than renew_leases: it writes nothing and locks nothing, so that a worker can poll often.
--
-- Returns a row for each such attempt: `id`, `fence_token`, `is_owned`, `cancel_requested` and
-- `is_inspected`. LIMIT forces one index lookup per attempt.
-- Index   jobs_active_pkey
SELECT given.id,
    given.fence_token,
    job.id IS NOT NULL AS is_owned,
    coalesce(job.cancel_requested, false) AS cancel_requested,
    coalesce(job.is_inspected, false) AS is_inspected
FROM @given_claims()
LEFT JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.cancel_requested,
        jobs_active.inspect_until > statement_timestamp() AS is_inspected
    FROM jobs_active
    WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
    LIMIT 1
) AS job ON true
WHERE job.id IS NULL
    OR job.cancel_requested
    OR job.is_inspected


-- finish/mark_own_errors: record whether the site is to blame for the failures of customers' webhooks.
--
-- ids           bigint[]
-- fence_tokens  bigint[]   all arrays have the same length
-- own_errors    boolean[]
-- worker_id     text
--
-- This waits for locked rows, as end_attempts does. If it skipped one, end_attempts would record the
-- failure without its mark.
--
-- Returns nothing.
-- Locks   the jobs' rows, waiting, in ascending id order if the plan preserves it.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT unnest(%(ids)s::bigint[]) AS id,
        unnest(%(fence_tokens)s::bigint[]) AS fence_token,
        unnest(%(own_errors)s::boolean[]) AS own_error
    ORDER BY id
),
owned AS MATERIALIZED (
    SELECT job.id, job.fence_token, given.own_error
    FROM given
    CROSS JOIN LATERAL (
        SELECT jobs_active.id, jobs_active.fence_token
        FROM jobs_active
        WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
        FOR NO KEY UPDATE
    ) AS job
)
UPDATE jobs_active
SET meta = CASE WHEN owned.own_error THEN jobs_active.meta || '{"own_error": true}' ELSE jobs_active.meta - 'own_error' END
FROM owned
WHERE @is_owned_by(jobs_active, owned, %(worker_id)s::text)
