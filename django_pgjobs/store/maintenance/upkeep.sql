-- maintain/reap_leases: end up to `limit` attempts whose lease has expired, and retry or finish their jobs.
--
-- limit         int          at least 1
-- backoff_base  interval     see end_attempts
-- backoff_cap   interval     see end_attempts
-- has_shards    boolean      workers may also have been running jobs of other shards, invisible here
-- shutdowns     int          how many shutdowns are excused while a job makes no progress
-- fingerprint   text         the prefix of the fingerprints of attempts that such a shutdown has ended
-- silence       interval     a killed worker was last seen at least this long before its leases expire; null for any time
-- now           timestamptz  null for the server's clock
--
-- next_status gives the job's new status. The attempt is fatal for a suspect that ran alone. A job is
-- retried immediately until two attempts are used, then with backoff. If it has no backoff after its first
-- loss, it keeps its place in the queue. It is then pending at once, and in the newest epoch, because the
-- floors of the stager and of claims may have passed that place.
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
-- `attempt`, `status` (the job's new one) and, if its cancellation was requested, `next_run_ids`.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running, job_attempts_lost
WITH found AS MATERIALIZED (
    SELECT @attempt_columns(jobs_active),
        jobs_active.max_attempts,
        jobs_active.lease_expires,
        jobs_active.losses,
        @is_suspect(jobs_active) AS is_suspect,
        @is_superseded(jobs_active) AS is_superseded,
        @runs_once(jobs_active) AS runs_once,
        @runs_once(jobs_active) AND NOT @has_used_only_attempt(jobs_active) AS is_unstarted,
        coalesce(jobs_active.meta -> 'outages', '{}') AS free_retries,
        @saved_retry_at(jobs_active) AS retry_due_at,
        jobs_active.cancel_requested,
        CASE WHEN jobs_active.cancel_requested THEN ARRAY(SELECT next_run.id FROM @next_runs(jobs_active) AS next_run) END AS next_run_ids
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
        found.next_run_ids,
        found.retry_due_at,
        verdict.is_uncounted OR found.is_superseded OR found.retry_due_at IS NOT NULL AS is_uncounted,
        CASE
            WHEN next.status = 'failed' AND found.losses = 0 AND (found.attempt <= 1 OR excuse.is_excused) THEN 'pending'
            ELSE next.status
        END AS status,
        excuse.is_excused,
        found.free_retries || jsonb_build_object('shutdown', shutdown.number) AS free_retries,
        CASE
            WHEN excuse.is_excused
            THEN ' was killed while stopping. Lower SHUTDOWN_TIMEOUT, or allow more time before SIGKILL.'
            ELSE ' did not renew it.'
        END AS explanation,
        CASE WHEN excuse.is_excused THEN @for_name(%(fingerprint)s::text, found) ELSE @fingerprint_of('lost ' || found.job_name) END AS fingerprint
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
            -- If the worker was still sending heartbeats, it wasn't killed: it let the lease expire, as
            -- after a progress_timeout.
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
    CROSS JOIN LATERAL (
        SELECT @next_status(
            found, found.is_superseded, found.cancel_requested, verdict.is_pill, verdict.is_uncounted, 'failed'
        ) AS status
    ) AS next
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
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
        attempt = greatest(jobs_active.attempt - expired.is_uncounted::integer, 0),
        started_at = CASE
            WHEN expired.is_unstarted THEN nullif(jobs_active.started_at, jobs_active.locked_at)
            ELSE jobs_active.started_at
        END,
        losses = jobs_active.losses + (NOT expired.is_excused)::integer,
        meta = @keeping_time(jobs_active, CASE
            WHEN expired.is_excused
            THEN coalesce(jobs_active.meta - 'prepaid', '{}') || jsonb_build_object('outages', expired.free_retries)
            ELSE jobs_active.meta
        END),
        is_probe = false,
        cancel_requested = false,
        scheduled_at = CASE
            WHEN expired.status = 'pending' THEN jobs_active.scheduled_at
            -- A job that is lost again and again before its only attempt starts backs off too.
            ELSE greatest(expired.retry_due_at, expired.finished_at) + (NOT expired.is_excused)::integer * @backoff(
                %(backoff_base)s::interval, %(backoff_cap)s::interval, greatest(expired.attempt, jobs_active.losses - 2), 1
            )
        END,
        @clear_lease()
    FROM expired
    WHERE @is_owned_by(jobs_active, expired, expired.locked_by)
        AND expired.status IN ('pending', 'failed', 'retryable', 'blocked')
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
    expired.status,
    expired.next_run_ids
FROM expired
WHERE expired.id IN (
    SELECT waiting.id FROM waiting
    UNION ALL
    SELECT buried.id FROM buried
)


-- maintain/grant_grace: extend every running lease to at least `grace` from now.
--
-- grace  interval     usually a whole lease
-- now    timestamptz  null for the server's clock
--
-- The reaper runs this after a period in which workers may have been unable to renew: a server outage, a
-- pause of the reaper or a clock jump. Without it, a server restart would run every job in flight twice.
--
-- Returns `id` of each lease that was extended.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running
WITH short AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.fence_token
    FROM jobs_active
    WHERE @is_running(jobs_active)
        AND jobs_active.lease_expires < coalesce(%(now)s::timestamptz, statement_timestamp()) + %(grace)s::interval
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE jobs_active
SET lease_expires = coalesce(%(now)s::timestamptz, clock_timestamp()) + %(grace)s::interval
FROM short
WHERE @has_id(jobs_active, short.id)
    AND jobs_active.fence_token = short.fence_token
    AND jobs_active.status = 'running'
RETURNING jobs_active.id


-- maintain/list_expiring_leases: list the running jobs whose lease ends by a given time.
--
-- by  timestamptz
--
-- Returns `id` of each.
-- Index   jobs_active_running
SELECT jobs_active.id
FROM jobs_active
WHERE @is_running(jobs_active)
    AND jobs_active.lease_expires <= %(by)s::timestamptz


-- maintain/record_reaper_run: store when the reaper last ran; see maintenance/reaper.py.
--
-- at  timestamptz  on the server's clock
--
-- The table is unlogged, so a crash or a failover leaves no record. `read_at` stays that of the other facts.
--
-- Returns nothing.
-- Locks   the row of database_state, until commit.
INSERT INTO database_state AS state (id, read_at, facts)
VALUES (1, %(at)s::timestamptz, jsonb_build_object('reaped_at', %(at)s::timestamptz))
ON CONFLICT (id) DO UPDATE
SET facts = state.facts || excluded.facts


-- maintain/read_reaper_run: read the time that record_reaper_run stored.
--
-- Returns `reaped_at`; null or no row if there is none.
SELECT (database_state.facts ->> 'reaped_at')::timestamptz AS reaped_at
FROM database_state


-- maintain/read_clock: read the server's clock and its uptime.
--
-- Returns one row: `now` and `uptime`.
SELECT clock_timestamp() AS now,
    clock_timestamp() - pg_postmaster_start_time() AS uptime


-- maintain/expire_jobs: cancel up to `limit` jobs that have not started by their expires_at.
--
-- limit  int          at least 1
-- now    timestamptz  null for the server's clock; only tests pass a value
--
-- For jobs that have started before, and events with a max_age, see expire_retries.
--
-- Returns `id` of each expired job.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_expiry
WITH expired AS MATERIALIZED (
    SELECT jobs_active.id
    FROM jobs_active
    WHERE jobs_active.expires_at <= coalesce(%(now)s::timestamptz, statement_timestamp())
        AND jobs_active.status <> 'running'
        -- The conditions above select the range of the index. Without CASE and statistics, the planner
        -- assumes that few rows in it have expired, and chooses a sort.
        AND CASE WHEN @has_expired(jobs_active, coalesce(%(now)s::timestamptz, statement_timestamp())) THEN @max_age(jobs_active) IS NULL END
    ORDER BY jobs_active.expires_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
@cancel_expired(coalesce(%(now)s::timestamptz, clock_timestamp()), NULL, @expiry_reason(jobs_active))


-- maintain/take_leadership: acquire or renew the leadership lease `name`; see maintenance/maintainer.py.
--
-- name       text
-- leader_id  text      unique for each process start
-- term       interval  how long leadership lasts without renewal
--
-- Returns one row with `leader_id` if the caller is the leader, and no row if another process is.
-- Locks   the row of maintenance_leader, until commit.
INSERT INTO maintenance_leader AS leader (
    name,
    leader_id,
    expires_at
)
VALUES (
    %(name)s::text,
    %(leader_id)s::text,
    clock_timestamp() + %(term)s::interval
)
ON CONFLICT (name) DO UPDATE
SET leader_id = %(leader_id)s::text,
    expires_at = clock_timestamp() + %(term)s::interval
WHERE @is_open_to(leader, %(leader_id)s::text, %(term)s::interval)
RETURNING leader.leader_id


-- maintain/end_pauses: resume the queues whose pause has expired.
--
-- Returns the name of each. The stager then finds their pending jobs and wakes workers.
-- Locks   queue_config rows, SKIP LOCKED, until commit.
WITH due AS MATERIALIZED (
    SELECT queue_config.queue_name,
        queue_config.paused_until
    FROM queue_config
    WHERE @is_over(queue_config)
    FOR NO KEY UPDATE SKIP LOCKED
),
resumed AS (
    UPDATE queue_config
    SET paused = false,
        paused_at = NULL,
        paused_by = '',
        pause_reason = '',
        paused_until = NULL
    FROM due
    WHERE queue_config.queue_name = due.queue_name
),
recorded AS (
    @record_resumed('resume queue', due.queue_name)
)
SELECT due.queue_name
FROM due


-- maintain/resign_leadership: give up leadership, so that another process can take over without waiting for expiry.
--
-- name       text
-- leader_id  text
--
-- Returns nothing.
DELETE FROM maintenance_leader
WHERE maintenance_leader.name = %(name)s::text
    AND maintenance_leader.leader_id = %(leader_id)s::text


-- maintain/record_worker: upsert a worker with its heartbeat, and read back whether it should drain.
--
-- worker_id     text
-- hostname      text
-- pid           int
-- queues        text[]
-- concurrency   int
-- running       int      the number of attempts in flight
-- slots         jsonb    for each queue, `all` and `free`
-- channel       text     the channel that it listens on, or null
-- release       text     the version of its code, or empty
-- memory_bytes  bigint   the resident memory of its main process
-- is_draining   boolean  the value from the last heartbeat, restored if a server crash emptied the table
--
-- Returns `is_draining`: whether an operator has asked it to stop claiming jobs.
-- Locks   the worker's row, until commit.
INSERT INTO job_workers AS worker (
    worker_id,
    hostname,
    pid,
    queues,
    concurrency,
    running,
    slots,
    channel,
    release,
    memory_bytes,
    is_draining,
    started_at,
    heartbeat_at
)
VALUES (
    %(worker_id)s::text,
    %(hostname)s::text,
    %(pid)s::integer,
    %(queues)s::text[],
    %(concurrency)s::integer,
    %(running)s::integer,
    %(slots)s::jsonb,
    %(channel)s::text,
    %(release)s::text,
    %(memory_bytes)s::bigint,
    %(is_draining)s::boolean,
    clock_timestamp(),
    clock_timestamp()
)
ON CONFLICT (worker_id) DO UPDATE
SET queues = %(queues)s::text[],
    running = %(running)s::integer,
    slots = %(slots)s::jsonb,
    channel = %(channel)s::text,
    memory_bytes = %(memory_bytes)s::bigint,
    heartbeat_at = clock_timestamp()
RETURNING worker.is_draining


-- maintain/mark_stopping: record that a worker was told to stop, for reap_leases.
--
-- worker_id  text
--
-- Returns nothing.
-- Locks   the worker's row, until commit.
UPDATE job_workers
SET is_stopping = true
WHERE job_workers.worker_id = %(worker_id)s::text


-- maintain/delete_worker: remove a stopping worker from the list of workers.
--
-- worker_id  text
--
-- Returns nothing.
DELETE FROM job_workers
WHERE job_workers.worker_id = %(worker_id)s::text


-- maintain/delete_lost_workers: delete workers without a recent heartbeat.
--
-- lost_after  interval  the time since the last heartbeat
--
-- This only affects the list of workers. A lost worker's jobs are requeued when their leases expire.
-- It stays until then, because reap_leases reads its row, and an operator may recover its jobs sooner.
--
-- Returns `worker_id` of each.
-- Locks   the workers' rows, SKIP LOCKED, until commit.
DELETE FROM job_workers
WHERE job_workers.worker_id = ANY (
        ARRAY(
            SELECT worker.worker_id
            FROM job_workers AS worker
            WHERE worker.heartbeat_at < clock_timestamp() - %(lost_after)s::interval
                AND worker.worker_id <> ALL (
                    ARRAY(SELECT jobs_active.locked_by FROM jobs_active WHERE @is_running(jobs_active))
                )
            FOR UPDATE SKIP LOCKED
        )
    )
RETURNING job_workers.worker_id


-- maintain/lock_old_history_of_queue: lock finished jobs of one queue that are past its retention period.
--
-- queue      text
-- retention  interval
-- limit      int       at least 1
--
-- Precedes purge_jobs in the same transaction, which without the lock could delete a job that was just
-- redriven. A job is kept while an unfinished job depends on it or its batch, and may read its result.
--
-- Returns `id` of each.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.
@lock_old_history(queue_name, %(queue)s::text, true)


-- maintain/lock_old_history_of_job: lock finished jobs of one name that are past its retention period.
--
-- job_name   text
-- retention  interval
-- limit      int       at least 1
--
-- Precedes purge_jobs in the same transaction, which without the lock could delete a job that was just
-- redriven. A job is kept while an unfinished job depends on it or its batch, and may read its result.
--
-- Returns `id` of each.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.
@lock_old_history(job_name, %(job_name)s::text, true)


-- maintain/lock_old_successes: like lock_old_history_of_job, but only the jobs that completed.
--
-- job_name   text
-- retention  interval
-- limit      int       at least 1
--
-- Returns `id` of each.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.

-- `<=` means equality here, because the other final statuses sort after 'completed'. Without statistics, the planner
-- would take `=` to be very selective.
@lock_old_history(job_name, %(job_name)s::text, job.status <= 'completed')


-- maintain/lock_expired_history: lock finished jobs that are past the global retention period.
--
-- retention  interval
-- limit      int       at least 1
--
-- Precedes purge_jobs in the same transaction. Used when maintenance is not allowed to drop partitions.
--
-- Returns `id` of each.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.
SELECT job.id
FROM jobs_completed AS job
WHERE job.completed_at < statement_timestamp() - %(retention)s::interval
LIMIT %(limit)s::integer
FOR UPDATE SKIP LOCKED


-- maintain/find_maintenance_work: tell which maintenance services may have work; see maintenance/work_probe.py.
--
-- `has_work` may be true for a service that has no work, but is never false for one that has. A service without a
-- row here never sleeps.
--
-- Returns `service`, `has_work`, and `mark`: a text that changes when the service should look again.
WITH pending AS MATERIALIZED (
    SELECT array_agg(queue_name) AS queues FROM (@pending_queues(NULL)) AS listed WHERE NOT @is_paused(listed.queue_name)
),
facts AS MATERIALIZED (
    SELECT (SELECT last_value FROM jobs_fence) AS claims,
        (SELECT last_value FROM jobs_epoch) AS epoch,
        (SELECT last_value FROM jobs_running_epoch) AS running_epoch,
        EXISTS (SELECT FROM pgjobs_steps WHERE is_watched) AS is_workflow_waiting,
        EXISTS (SELECT FROM queue_config WHERE @is_over(queue_config)) AS is_queue_resuming,
        -- Statistics show the writes of any program, usually within ten seconds. Without them, assume a write.
        CASE WHEN current_setting('track_counts')::boolean THEN (
            SELECT sum(pg_stat_get_tuples_inserted(id) + pg_stat_get_tuples_updated(id) + pg_stat_get_tuples_deleted(id))::text
            FROM unnest(ARRAY['jobs_active'::regclass, 'job_batches'::regclass]) AS id
        ) ELSE clock_timestamp()::text END AS writes
)
SELECT work.service, work.has_work IS TRUE AS has_work, work.mark
FROM pending, facts, LATERAL (VALUES
    ('reaper', (SELECT true FROM jobs_active WHERE @is_running(jobs_active) ORDER BY epoch LIMIT 1), NULL),
    ('pauses', facts.is_queue_resuming
        OR EXISTS (SELECT FROM pgjobs_job_pauses AS pause WHERE @is_over(pause))
        OR EXISTS (SELECT FROM tenant_config WHERE @is_over(tenant_config))
        OR EXISTS (@resumed_gates()), NULL),
    ('stager', facts.is_queue_resuming
        OR @first_due_time() <= statement_timestamp()
        OR EXISTS (SELECT FROM job_workers WHERE job_workers.idle_queues && pending.queues),
        -- A queue that no worker serves is announced again only when the queues or the workers change.
        pending.queues::text || (SELECT concat(max(idle_since), sum(cardinality(job_workers.queues))) FROM job_workers)),
    ('resumer', EXISTS (SELECT FROM pgjobs_messages WHERE is_new), NULL),
    ('waits', false, CASE WHEN facts.is_workflow_waiting THEN facts.writes END),
    ('breakers', @is_any_blocked(@BREAKER_GATE) OR EXISTS (
        SELECT FROM breakers
        WHERE breakers.state <> 'closed' OR (SELECT failures FROM @recent_outcomes(breakers, clock_timestamp()) AS counted) > 0
    ), (SELECT string_agg(xmin::text, ' ') FROM breakers WHERE keyed_by IS NULL)),
    ('gate changes', EXISTS (SELECT FROM pgjobs_gate_changes) OR EXISTS (SELECT FROM job_seats WHERE @is_vacated(job_seats)),
        -- Each claim changes the mark, which keeps this service awake, but only while some job may
        -- be waiting for others.
        concat(CASE WHEN facts.is_workflow_waiting OR @next_value(jobs_active, held_by, '') IS NOT NULL THEN facts.claims END,
            (SELECT array_agg(limits) FROM limits))),
    -- Dependents can wait for weeks, and only a write can end their wait.
    ('gates', @is_any_blocked(@LIMIT_GATE) OR @is_any_blocked(@GROUP_GATE) OR @is_any_blocked(@KEY_GATE)
        OR (SELECT min(expires_at) FROM limit_uses) < statement_timestamp(),
        CASE WHEN @is_any_blocked(@JOB_GATE) OR @is_any_blocked(@BATCH_GATE) THEN facts.claims::text || facts.writes END),
    ('scheduler', EXISTS (SELECT FROM cron_schedules WHERE @is_schedule_due(cron_schedules, statement_timestamp())), NULL),
    ('children', EXISTS (SELECT FROM job_keys WHERE @is_sweep_due(job_keys)), NULL),
    ('bulk actions', EXISTS (SELECT FROM bulk_acts WHERE ended_at IS NULL), NULL),
    ('quotas', EXISTS (SELECT FROM enqueue_quotas WHERE max_pending_jobs IS NOT NULL)
        OR (SELECT min(counted_at) FROM enqueue_counts) IS NOT NULL, NULL),
    ('backlogs', EXISTS (SELECT FROM enqueue_quotas WHERE max_backlog IS NOT NULL), NULL),
    -- A restore without the sequences leaves rows in epochs that don't exist yet.
    ('epochs', @next_value_if(jobs_active, epoch, facts.epoch, status = 'pending') IS NOT NULL
        OR @next_value_if(jobs_active, epoch, facts.running_epoch, locked_at IS NOT NULL) IS NOT NULL,
        -- An epoch lasts for thousands of claims, but any claim may be the one that empties a kept epoch.
        concat_ws(' ', CASE WHEN EXISTS (SELECT FROM kept_epochs) THEN facts.claims ELSE facts.claims / 500 END,
            (@waiting_floor()), facts.epoch, facts.running_epoch))
) AS work (service, has_work, mark)
