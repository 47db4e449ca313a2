-- finish/end_attempts: record attempts that did not succeed, and retry or finish their jobs.
--
-- ids             bigint[]
-- fence_tokens    bigint[]    all arrays have the same length
-- outcomes        text[]      failed, timeout, lost, snoozed, released or cancelled
-- may_retry       boolean[]   false makes a failed job dead immediately
-- delays          interval[]  null to use the backoff
-- backoff_bases   interval[]  the maximum delay after the first failure
-- backoff_caps    interval[]  the maximum delay after any failure
-- spreads         interval[]  the maximum random extra delay after a counted failure, or a failed step
-- error_classes   text[]
-- error_messages  text[]
-- tracebacks      text[]
-- fingerprints    text[]
-- logs            text[]      the captured logs
-- breakers        text[]      each job's circuit breaker, if that is a keyed one
-- has_started     boolean[]   whether the handler was called; null to go by the record of its start
-- outages         text[]      the job's new counts of free retries, as JSON; null keeps them until a snooze
-- splits          text[]      its part of a failed chunk, as JSON; null keeps it until a snooze
-- queued_mail     text[]      the mail that its next attempt must not queue again, as JSON; null for none
-- payloads        text[]      the new payload of a job that runs again; null keeps it
-- max_attempts    integer[]   its new max_attempts; null keeps it
-- suspended       bigint[]    the fencing tokens of the snoozed attempts that are suspensions: see is_prepaid
-- without_hook    bigint[]    the fencing tokens of the attempts after which no on_failure hook runs
-- default_backoffs  bigint[]  the fencing tokens of the attempts that asked for no delay: see interrupt_backoffs
-- worker_id       text
-- now             timestamptz null for the server's clock; only tests pass a value
--
-- next_status gives the job's new status. The first matching line says how the attempt's outcome is counted:
--     any, after a Celery task has saved its retry     -> not counted
--     released after its only attempt started          -> fatal
--     snoozed, released                                -> not counted
--     timeout, lost before its start, up to 3 times    -> not counted
--     may not be retried, or was its only attempt      -> fatal
--     failed, timeout while its breaker is not closed  -> not counted
--     failed, timeout, lost                            -> counted
--
-- A job that is requeued without a delay keeps its position among its tenant's jobs, because its turn had already come
-- when its worker had to stop.
--
-- The backoff is exponential with full jitter: uniform between zero and
-- least(cap, base * 2^(attempt - 1)). The exponent is bounded first, and the arithmetic is done in
-- seconds, because a long interval times 2^29 would overflow.
-- See https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/
--
-- `losses` counts lost processes: see reap_leases. A failure, timeout or snooze resets it, because it proves
-- that the job does not kill its process. A requeue proves nothing: the handler may never have started.
-- After any outcome, the job is no longer a breaker's probe.
--
-- While a breaker is not closed, a failure says nothing about the job. Even so, a job with a single
-- attempt never runs again after a failure.
--
-- Only the owner of a running attempt can write anything. Each attempt gets a row in job_attempts.
--
-- Returns `id`, the new `status`, `batch_id` (null for an unfinished job) and the stored `outcome` of each job whose
-- attempt was recorded. For the others, see resolve_attempts.
-- Locks   the jobs' rows, waiting, in ascending id order if the plan preserves it.
-- Index   jobs_active_pkey
WITH given AS MATERIALIZED (
    SELECT unnest(%(ids)s::bigint[]) AS id,
        unnest(%(fence_tokens)s::bigint[]) AS fence_token,
        unnest(%(outcomes)s::text[]) AS outcome,
        unnest(%(may_retry)s::boolean[]) AS may_retry,
        unnest(%(delays)s::interval[]) AS delay,
        unnest(%(backoff_bases)s::interval[]) AS backoff_base,
        unnest(%(backoff_caps)s::interval[]) AS backoff_cap,
        unnest(%(spreads)s::interval[]) AS spread,
        unnest(%(error_classes)s::text[]) AS error_class,
        unnest(%(error_messages)s::text[]) AS error_message,
        unnest(%(tracebacks)s::text[]) AS traceback,
        unnest(%(fingerprints)s::text[]) AS fingerprint,
        unnest(%(logs)s::text[]) AS log,
        unnest(%(breakers)s::text[]) AS breaker,
        unnest(%(payloads)s::text[]) AS payload,
        unnest(%(max_attempts)s::integer[]) AS max_attempts,
        unnest(%(has_started)s::boolean[]) AS has_started,
        unnest(%(splits)s::text[]) AS split,
        unnest(%(queued_mail)s::text[]) AS queued_mail,
        unnest(%(outages)s::text[]) AS outages
    ORDER BY id
),
owned AS MATERIALIZED (
    SELECT @attempt_columns(job),
        CASE WHEN job.cancel_requested THEN 'cancelled' WHEN cause.is_interrupted THEN 'lost' ELSE given.outcome END AS outcome,
        given.delay,
        given.backoff_base,
        given.backoff_cap,
        given.spread,
        job.may_hold_back_schedule AND given.fence_token = ANY (%(default_backoffs)s::bigint[]) AS has_default_backoff,
        job.backoff_until,
        CASE WHEN cause.is_interrupted THEN 'django_pgjobs.exceptions.JobInterrupted' ELSE given.error_class END AS error_class,
        CASE
            WHEN cause.is_interrupted
            THEN 'The job was interrupted after it started. It has max_attempts=1, so it will not run again. '
                || 'Check what it has already done before you redrive it. '
                || coalesce(given.error_message, 'Its worker stopped or could not record its outcome.')
            ELSE given.error_message
        END AS error_message,
        job.is_unstarted,
        job.retry_due_at,
        given.outages,
        given.split,
        CASE
            WHEN given.queued_mail IS NOT NULL THEN given.queued_mail::jsonb
            -- A claim whose handler wasn't called passes on what the previous one has stored.
            WHEN job.is_unstarted AND given.outcome <> 'lost' AND job.queued_mail -> 'claim' = to_jsonb(job.claims - 1)
            THEN job.queued_mail || jsonb_build_object('claim', job.claims)
        END AS queued_mail,
        -- Round up the due time of the rest of a split chunk to a full second, so that its jobs become due together.
        -- Otherwise each retry would break it into more handler calls.
        CASE WHEN given.split::jsonb #> '{samples,0}' IS NULL THEN interval '1 microsecond' ELSE interval '1 s' END AS grain,
        given.traceback,
        CASE WHEN cause.is_interrupted THEN @for_name(@fingerprint_of('interrupted'), job) ELSE given.fingerprint END AS fingerprint,
        -- Used only if this attempt is the job's last.
        CASE
            WHEN given.fingerprint = @expired() THEN @EXPIRED_END
            WHEN verdict.is_cancelled THEN @CANCELLED_END
            WHEN given.error_class = @poison_pill() THEN @POISON_PILL_END
            WHEN cause.is_interrupted OR job.runs_once AND given.outcome = 'lost' THEN @INTERRUPTED_END
            WHEN given.fingerprint = @expected() THEN @EXPECTED_ERROR_END
            WHEN given.may_retry THEN @OUT_OF_ATTEMPTS_END
            ELSE @PERMANENT_ERROR_END
        END AS end_reason,
        given.log,
        given.payload,
        given.max_attempts,
        coalesce(%(now)s::timestamptz, clock_timestamp()) AS finished_at,
        @next_status(
            job, job.is_superseded, verdict.is_cancelled, verdict.is_fatal, verdict.is_uncounted, verdict.uncounted_status
        ) AS status
    FROM given
    CROSS JOIN LATERAL (
        SELECT @attempt_columns(jobs_active),
            jobs_active.max_attempts,
            jobs_active.losses,
            @saved_retry_at(jobs_active) AS retry_due_at,
            jobs_active.meta -> 'schedule' IS NOT NULL OR jobs_active.idempotency_key IS NOT NULL AS may_hold_back_schedule,
            CASE
                WHEN jobs_active.meta -> 'default_backoff' = to_jsonb(jobs_active.claims - 1)
                THEN jobs_active.scheduled_at + make_interval(secs => (jobs_active.meta ->> 'backoff_left')::float8)
            END AS backoff_until,
            @runs_once(jobs_active) AS runs_once,
            NOT coalesce(given.has_started, @has_used_only_attempt(jobs_active)) AS is_unstarted,
            jobs_active.meta -> 'queued_mail' AS queued_mail,
            jobs_active.cancel_requested,
            @is_superseded(jobs_active) AS is_superseded
        FROM jobs_active
        WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
            -- An atomic job that has committed can only be completed.
            AND @receipt(jobs_active.id) IS NULL
        FOR UPDATE
    ) AS job
    CROSS JOIN LATERAL (
        SELECT given.outcome = 'released' AND job.runs_once AND NOT job.is_unstarted AND job.retry_due_at IS NULL AS is_interrupted,
            given.outcome IN ('snoozed', 'released') OR job.is_unstarted AND job.losses < 3 AS is_requeued,
            @is_breaker_open(job.job_name, given.breaker) AS is_breaker_open
    ) AS cause
    CROSS JOIN LATERAL (
        SELECT job.cancel_requested OR given.outcome = 'cancelled' AS is_cancelled,
            cause.is_interrupted OR NOT cause.is_requeued AND (NOT given.may_retry OR job.runs_once) AS is_fatal,
            cause.is_requeued OR given.outcome <> 'lost' AND cause.is_breaker_open AS is_uncounted,
            CASE
                WHEN given.outcome = 'released' AND given.delay = interval '0' THEN 'pending'
                ELSE 'retryable'
            END AS uncounted_status
    ) AS verdict
),
recorded AS (
    INSERT INTO job_attempts (
        @attempt_targets(),
        finished_at,
        outcome,
        error_class,
        error_message,
        traceback,
        fingerprint,
        release,
        log
    )
    SELECT @attempt_columns(owned),
        owned.finished_at,
        owned.outcome,
        owned.error_class,
        owned.error_message,
        owned.traceback,
        -- An expiry or an expected error belongs to no error group.
        nullif(nullif(owned.fingerprint, @expired()), @expected()),
        @release_of(owned.locked_by),
        owned.log
    FROM owned
),
waiting AS (
    UPDATE jobs_active
    SET status = owned.status,
        held_by = CASE owned.status WHEN 'blocked' THEN @superseded_gate() END,
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
        attempt = greatest(jobs_active.attempt - (owned.status <> 'failed')::integer, 0),
        scheduled_at = CASE
            WHEN owned.status = 'pending' THEN jobs_active.scheduled_at
            WHEN owned.retry_due_at IS NOT NULL AND owned.payload IS NULL THEN greatest(owned.retry_due_at, owned.finished_at)
            -- After an extra try from interrupt_backoffs, the interrupted backoff continues.
            WHEN owned.has_default_backoff AND owned.backoff_until IS NOT NULL THEN greatest(owned.backoff_until, owned.finished_at)
            ELSE date_bin(owned.grain, owned.finished_at + (owned.grain - interval '1 microsecond') + coalesce(
                owned.delay,
                @backoff(owned.backoff_base, owned.backoff_cap, jobs_active.attempt, 0)
            ) + CASE WHEN owned.status = 'failed' OR owned.outcome = 'snoozed' THEN random() * owned.spread ELSE interval '0' END, timestamptz 'epoch')
        END,
        losses = CASE
            WHEN owned.outcome = 'released' THEN jobs_active.losses
            WHEN owned.outcome = 'lost' OR owned.is_unstarted THEN jobs_active.losses + 1
            ELSE 0
        END,
        started_at = CASE
            WHEN owned.is_unstarted THEN nullif(jobs_active.started_at, jobs_active.locked_at)
            ELSE jobs_active.started_at
        END,
        meta = @keeping_time(jobs_active, coalesce(CASE
            WHEN owned.fence_token = ANY (%(suspended)s::bigint[]) THEN coalesce(jobs_active.meta - 'outages', '{}') || '{"prepaid": true}'
            WHEN owned.outages IS NOT NULL AND owned.outcome <> 'released'
            THEN coalesce(jobs_active.meta - 'prepaid', '{}') || jsonb_build_object('outages', owned.outages::jsonb)
            WHEN owned.outcome = 'snoozed' THEN jobs_active.meta - 'outages' - 'prepaid' - 'split'
            WHEN owned.outages IS NULL AND owned.outcome = 'released' THEN jobs_active.meta
            WHEN owned.outages IS NULL THEN jobs_active.meta - 'prepaid'
            ELSE coalesce(jobs_active.meta, '{}') || jsonb_build_object('outages', owned.outages::jsonb)
        END, '{}') - 'default_backoff' - 'backoff_left' - 'queued_mail' || jsonb_strip_nulls(jsonb_build_object(
            'split', owned.split::jsonb,
            'queued_mail', owned.queued_mail,
            'default_backoff', CASE WHEN owned.has_default_backoff AND owned.status = 'failed' THEN owned.claims END
        ))),
        payload = coalesce(owned.payload::jsonb, jobs_active.payload),
        max_attempts = coalesce(owned.max_attempts, jobs_active.max_attempts),
        is_probe = false,
        cancel_requested = false,
        @clear_lease()
    FROM owned
    WHERE @is_owned_by(jobs_active, owned, %(worker_id)s::text)
        AND owned.status NOT IN ('dead', 'cancelled')
    RETURNING jobs_active.id,
        jobs_active.status,
        owned.outcome
),
-- Record the gate of each job or batch that a suspended job waits for. Maintenance then marks the awaited job (see
-- watch_jobs), or finds that it has finished meanwhile.
awaited AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT unnest(ARRAY(
        SELECT CASE step.kind WHEN 'batch' THEN @BATCH_GATE ELSE @JOB_GATE END || step.awaited_id
        FROM pgjobs_steps AS step
        WHERE @is_current_wait(step, owned)
            AND step.is_watched
    ))
    FROM owned
    WHERE owned.status = 'retryable'
),
finished AS (
    DELETE FROM jobs_active
    USING owned
    WHERE @is_owned_by(jobs_active, owned, %(worker_id)s::text)
        AND owned.status IN ('dead', 'cancelled')
    RETURNING @kept_columns(jobs_active),
        owned.status,
        owned.finished_at,
        CASE WHEN jobs_active.cancel_reason IS NULL THEN owned.error_class END AS error_class,
        coalesce(jobs_active.cancel_reason, owned.error_message) AS error_message,
        owned.fingerprint,
        NULL AS result,
        NULL AS log,
        @end_of_running(jobs_active, owned.end_reason)
),
buried AS (
    @move_to_history(finished)
    RETURNING id,
        status,
        @after_end(fence_token <> ALL (%(without_hook)s::bigint[])) AS batch_id
)
SELECT waiting.id,
    waiting.status,
    NULL AS batch_id,
    waiting.outcome
FROM waiting
UNION ALL
SELECT buried.id,
    buried.status,
    buried.batch_id,
    owned.outcome
FROM buried
JOIN owned ON owned.id = buried.id
