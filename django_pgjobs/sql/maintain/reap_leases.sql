-- reap_leases: end up to `limit` attempts whose lease has expired, and retry or finish their jobs.
--
-- limit         int          at least 1
-- backoff_base  interval     see end_attempts
-- backoff_cap   interval     see end_attempts
-- has_shards    boolean      workers may also have been running jobs of other shards, invisible here
-- shutdowns     int          how many shutdowns are excused while a job makes no progress
-- fingerprint   text         of the attempts that such a shutdown has ended
-- silence       interval     a killed worker was last seen at least this long before its leases expire; null for any time
-- now           timestamptz  null for the server's clock
--
-- next_status gives the job's new status. The attempt is fatal for a suspect that ran alone. A job is
-- retried immediately until two attempts are used, then with backoff.
--
-- If the worker had several jobs in flight, any one of them may have killed it, so the attempt is not
-- counted for any. But a job with max_attempts = 1 runs again if and only if it had not started.
--
-- A suspect (see is_suspect) runs in a child process.
-- Losing the whole worker only proves a suspect guilty if the worker had no other job: hundreds
-- of suspects may have been waiting there. Their attempts do count, so a job that kills workers ends up dead.
--
-- A worker that was told to stop and then killed proves nothing about its jobs. They are retried
-- immediately, with no attempt or loss counted, except for a started job with max_attempts = 1.
--
-- Everything needed is stored, so this works in a process without the handlers' code. A lease that was
-- renewed meanwhile is seen under the row lock and left alone. Every reaped attempt gets a job_attempts row
-- with the outcome lost, even if its job is cancelled: resolve_attempts assumes that the worker wrote any
-- other outcome. Crashes with the same job name share a fingerprint.
--
-- Returns a row for each reaped attempt: `id`, `job_name`, `queue_name`, `worker_id`,
-- `attempt` and `status` (the job's new one).
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running, job_attempts_lost
WITH found AS MATERIALIZED (
    SELECT @attempt_columns(jobs_active),
        jobs_active.max_attempts,
        jobs_active.lease_expires,
        @is_suspect(jobs_active) AS is_suspect,
        @is_superseded(jobs_active) AS is_superseded,
        @runs_once(jobs_active) AS runs_once,
        @runs_once(jobs_active) AND NOT @has_used_only_attempt(jobs_active) AS is_unstarted,
        coalesce(jobs_active.meta -> 'outages', '{}') AS free_retries,
        jobs_active.cancel_requested
    FROM jobs_active
    WHERE @is_running(jobs_active)
        AND jobs_active.lease_expires < coalesce(%(now)s::timestamptz, statement_timestamp())
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
company AS MATERIALIZED (
    SELECT jobs_active.locked_by
    FROM jobs_active
    WHERE EXISTS (SELECT FROM found)
        AND @is_running(jobs_active)
        AND jobs_active.locked_by = ANY (ARRAY(SELECT found.locked_by FROM found))
),
-- An earlier run may already have reaped the worker's other jobs. A lost child process leaves the same
-- record, and the job gets the benefit of the doubt.
owners AS MATERIALIZED (
    SELECT company.locked_by,
        %(has_shards)s::boolean OR count(*) > 1 OR EXISTS (
            SELECT FROM job_attempts
            WHERE job_attempts.worker_id = company.locked_by
                AND job_attempts.outcome = 'lost'
        ) AS had_company
    FROM company
    GROUP BY company.locked_by
),
expired AS MATERIALIZED (
    SELECT @attempt_columns(found),
        coalesce(%(now)s::timestamptz, clock_timestamp()) AS finished_at,
        verdict.is_pill,
        CASE
            WHEN verdict.is_pill THEN @POISON_PILL_END
            WHEN found.runs_once THEN @INTERRUPTED_END
            ELSE @OUT_OF_ATTEMPTS_END
        END AS end_reason,
        found.is_unstarted,
        verdict.is_uncounted OR found.is_superseded AS is_uncounted,
        @next_status(
            found, found.is_superseded, found.cancel_requested, verdict.is_pill, verdict.is_uncounted, 'failed'
        ) AS status,
        excuse.is_excused,
        found.free_retries || jsonb_build_object('shutdown', shutdown.number) AS free_retries,
        CASE
            WHEN excuse.is_excused
            THEN ' was killed while stopping. Lower SHUTDOWN_TIMEOUT, or allow more time before SIGKILL.'
            ELSE ' did not renew it.'
        END AS explanation,
        CASE WHEN excuse.is_excused THEN %(fingerprint)s::text ELSE @fingerprint_of('lost ' || found.job_name) END AS fingerprint
    FROM found
    JOIN owners ON owners.locked_by = found.locked_by
    LEFT JOIN LATERAL (
        SELECT CASE
                WHEN found.locked_at <= greatest(
                    (SELECT job_cursors.saved_at FROM job_cursors WHERE job_cursors.job_id = found.id),
                    (SELECT max(step.finished_at) FROM pgjobs_steps AS step WHERE step.job_id = found.id)
                ) THEN 1
                ELSE coalesce((found.free_retries ->> 'shutdown')::integer, 0) + 1
            END AS number
        FROM job_workers
        WHERE job_workers.worker_id = found.locked_by AND job_workers.is_stopping
            -- A worker that was alive has let this lease expire, as after a progress_timeout.
            AND (job_workers.heartbeat_at > found.lease_expires - %(silence)s::interval) IS NOT TRUE
    ) AS shutdown ON true
    CROSS JOIN LATERAL (SELECT (shutdown.number <= %(shutdowns)s::integer) IS TRUE AS is_excused) AS excuse
    CROSS JOIN LATERAL (
        SELECT found.is_suspect AND NOT excuse.is_excused AND NOT owners.had_company AS is_pill,
            CASE
                WHEN found.runs_once THEN found.is_unstarted
                ELSE excuse.is_excused OR owners.had_company AND NOT found.is_suspect
            END AS is_uncounted
    ) AS verdict
    -- An atomic job that has committed can only be completed.
    WHERE @receipt(found.id) IS NULL
),
recorded AS (
    INSERT INTO job_attempts (
        @attempt_targets(),
        finished_at,
        outcome,
        error_class,
        error_message,
        fingerprint,
        release
    )
    SELECT @attempt_columns(expired),
        expired.finished_at,
        'lost',
        'django_pgjobs.exceptions.LeaseLost',
        'The lease expired: worker ' || expired.locked_by || expired.explanation,
        expired.fingerprint,
        @release_of(expired.locked_by)
    FROM expired
),
waiting AS (
    UPDATE jobs_active
    SET status = expired.status,
        held_by = CASE expired.status WHEN 'blocked' THEN @superseded_gate() END,
        attempt = greatest(jobs_active.attempt - expired.is_uncounted::integer, 0),
        started_at = CASE
            WHEN expired.is_unstarted THEN nullif(jobs_active.started_at, jobs_active.locked_at)
            ELSE jobs_active.started_at
        END,
        losses = jobs_active.losses + (NOT expired.is_excused)::integer,
        meta = CASE
            WHEN expired.is_excused
            THEN coalesce(jobs_active.meta - 'prepaid', '{}') || jsonb_build_object('outages', expired.free_retries)
            ELSE jobs_active.meta
        END,
        is_probe = false,
        cancel_requested = false,
        -- A job that is lost again and again before its only attempt starts backs off too.
        scheduled_at = expired.finished_at + (NOT expired.is_excused)::integer * random() * make_interval(
            secs => least(
                extract(epoch FROM %(backoff_cap)s::interval),
                extract(epoch FROM %(backoff_base)s::interval) * (power(2, least(greatest(expired.attempt, jobs_active.losses - 2), 30) - 1) - 1)
            )
        ),
        @clear_lease()
    FROM expired
    WHERE @is_owned_by(jobs_active, expired, expired.locked_by)
        AND expired.status IN ('failed', 'blocked')
    RETURNING jobs_active.id
),
finished AS (
    DELETE FROM jobs_active
    USING expired
    WHERE @is_owned_by(jobs_active, expired, expired.locked_by)
        AND expired.status IN ('dead', 'cancelled')
    RETURNING @kept_columns(jobs_active),
        expired.status,
        expired.finished_at,
        CASE
            WHEN jobs_active.cancel_reason IS NOT NULL THEN NULL
            WHEN expired.is_pill AND expired.status = 'dead' THEN @poison_pill()
            ELSE 'django_pgjobs.exceptions.LeaseLost'
        END AS error_class,
        CASE
            WHEN jobs_active.cancel_reason IS NOT NULL THEN jobs_active.cancel_reason
            WHEN expired.is_pill AND expired.status = 'dead'
            THEN 'A poison pill: it was in flight in three lost processes, the last time alone. The last was '
                || expired.locked_by || '.'
            ELSE 'The lease of the last attempt expired: worker ' || expired.locked_by || expired.explanation
        END AS error_message,
        expired.fingerprint,
        NULL AS result,
        NULL AS log,
        @end_of_running(jobs_active, expired.end_reason)
),
buried AS (
    @move_to_history(finished)
    RETURNING id,
        @after_end(true) AS batch_id
)
SELECT expired.id,
    expired.job_name,
    expired.queue_name,
    expired.locked_by AS worker_id,
    expired.attempt,
    expired.status
FROM expired
WHERE expired.id IN (
    SELECT waiting.id FROM waiting
    UNION ALL
    SELECT buried.id FROM buried
)
