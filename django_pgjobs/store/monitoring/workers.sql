-- observe/record_unsynced_schedules: store which schedules differ between a worker's code and the database.
--
-- worker_id  text
-- owner      text    the worker's codebase
-- names      text[]  sorted; empty if none differs
--
-- Returns `worker_id`, or no row if nothing has changed or the worker isn't registered.
-- Locks   the worker's row, until commit.
UPDATE job_workers
SET schedule_owner = %(owner)s::text,
    unsynced_schedules = %(names)s::text[],
    unsynced_since = CASE
        WHEN cardinality(%(names)s::text[]) > 0 THEN coalesce(job_workers.unsynced_since, clock_timestamp())
    END
WHERE job_workers.worker_id = %(worker_id)s::text
    AND job_workers.unsynced_schedules IS DISTINCT FROM %(names)s::text[]
RETURNING job_workers.worker_id


-- observe/list_unsynced_schedules: list the codebases whose running code disagrees with the stored schedules.
--
-- lost_after   interval  ignore a worker that was last seen longer ago than this
-- longer_than  interval  ignore a difference that is younger than this
--
-- Returns for each `owner` the `names` of the schedules, and the `age` of the difference.

-- The newest worker has the code that is being deployed, also in a rollback.
WITH newest AS (
    SELECT DISTINCT ON (worker.schedule_owner) worker.schedule_owner,
        worker.unsynced_schedules,
        -- Adding a worker with the same code doesn't restart the clock.
        min(worker.unsynced_since) OVER (PARTITION BY worker.schedule_owner, worker.unsynced_schedules) AS since
    FROM job_workers AS worker
    WHERE worker.heartbeat_at > statement_timestamp() - %(lost_after)s::interval
    ORDER BY worker.schedule_owner,
        worker.started_at DESC
)
SELECT newest.schedule_owner AS owner,
    newest.unsynced_schedules AS names,
    statement_timestamp() - newest.since AS age
FROM newest
WHERE newest.since < statement_timestamp() - %(longer_than)s::interval
ORDER BY newest.schedule_owner


-- observe/list_unresponsive_workers: list the workers that have jobs in flight and have missed several heartbeats.
--
-- unresponsive_after  interval  the time without a heartbeat after which a worker is unresponsive
-- limit         int       at least 1
--
-- Returns one row per worker; see UnresponsiveWorker for the columns.
-- Index   jobs_active_running
SELECT job_workers.worker_id,
    job_workers.hostname,
    job_workers.pid,
    held.running,
    held.tenants,
    clock_timestamp() - job_workers.heartbeat_at AS silence,
    greatest(interval '0', held.lease_expires - clock_timestamp()) AS lease_left,
    held.job_names,
    @is_replaced(job_workers) AS is_replaced
FROM job_workers
CROSS JOIN LATERAL (
    SELECT count(*)::integer AS running,
        @tenants_of(jobs_active) AS tenants,
        array_agg(jobs_active.job_name ORDER BY jobs_active.losses DESC, jobs_active.id) AS job_names,
        max(jobs_active.lease_expires) AS lease_expires
    FROM jobs_active
    WHERE @is_running(jobs_active)
        AND jobs_active.locked_by = job_workers.worker_id
) AS held
WHERE job_workers.heartbeat_at < statement_timestamp() - %(unresponsive_after)s::interval
    AND held.running > 0
ORDER BY job_workers.heartbeat_at
LIMIT %(limit)s::integer


-- observe/list_crashed_workers: list the workers that were lost with jobs in flight, in the release that is running.
--
-- fingerprints        text[]       those of the attempts that the reaper has ended after a crash
-- muted_names         text[]       ignore the jobs with these names
-- since               timestamptz  only workers that were lost after this time
-- unresponsive_after  interval     the time without a heartbeat after which a worker is unresponsive
-- most                int          read only this many of each fingerprint's latest attempts
--
-- Returns one row per worker; see CrashedWorker for the columns.
-- Index   job_attempts_fingerprint and job_attempts_pkey, in every partition since then, and jobs_active_running
WITH lost AS (
    SELECT attempt.worker_id,
        attempt.job_id,
        attempt.job_name,
        attempt.queue_name,
        attempt.tenant_id,
        attempt.release,
        attempt.started_at AS claimed_at,
        attempt.finished_at AS recovered_at
    FROM unnest(%(fingerprints)s::text[]) AS given (fingerprint)
    CROSS JOIN LATERAL (
        SELECT job_attempts.worker_id,
            job_attempts.job_id,
            job_attempts.job_name,
            job_attempts.queue_name,
            job_attempts.tenant_id,
            job_attempts.release,
            job_attempts.started_at,
            job_attempts.finished_at,
            job_attempts.outcome
        FROM job_attempts
        WHERE job_attempts.fingerprint = given.fingerprint
            AND job_attempts.finished_at > %(since)s::timestamptz
        ORDER BY job_attempts.finished_at DESC
        LIMIT (SELECT %(most)s::integer)
    ) AS attempt
    WHERE attempt.outcome = 'lost'
    UNION ALL
    -- Add the attempts that the reaper has yet to end. A newer worker on the same queue shows that their worker is
    -- dead, not just busy.
    SELECT job_workers.worker_id,
        jobs_active.id,
        jobs_active.job_name,
        jobs_active.queue_name,
        jobs_active.tenant_id,
        job_workers.release,
        jobs_active.locked_at,
        NULL
    FROM job_workers
    JOIN jobs_active ON jobs_active.locked_by = job_workers.worker_id
    WHERE @is_running(jobs_active)
        AND job_workers.heartbeat_at > %(since)s::timestamptz
        AND job_workers.heartbeat_at < statement_timestamp() - %(unresponsive_after)s::interval
        AND NOT job_workers.is_stopping
        AND @is_replaced(job_workers)
),
crashed AS (
    SELECT lost.worker_id,
        array_agg(DISTINCT lost.job_name) AS job_names,
        array_agg(lost.job_id) AS job_ids,
        @tenants_of(lost) AS tenants,
        min(lost.queue_name) AS queue_name,
        max(lost.release) AS release,
        max(lost.claimed_at) AS claimed_at,
        max(lost.recovered_at) AS recovered_at
    FROM lost
    WHERE lost.job_name <> ALL (%(muted_names)s::text[])
    GROUP BY lost.worker_id
),
-- Muted jobs count here, because they used the worker's memory too.
in_flight AS (
    SELECT lost.worker_id,
        count(DISTINCT lost.job_id)::integer AS jobs
    FROM lost
    GROUP BY lost.worker_id
)
SELECT crashed.job_names,
    in_flight.jobs,
    crashed.tenants,
    statement_timestamp() - coalesce(crashed.recovered_at, worker.heartbeat_at) AS age,
    crashed.recovered_at,
    worker.started_at,
    CASE WHEN worker.worker_id IS NOT NULL THEN greatest(worker.heartbeat_at, worker.started_at, crashed.claimed_at) END AS seen_at
FROM crashed
JOIN in_flight ON in_flight.worker_id = crashed.worker_id
LEFT JOIN job_workers AS worker ON worker.worker_id = crashed.worker_id
LEFT JOIN LATERAL (
    SELECT job_workers.release
    FROM job_workers
    WHERE crashed.queue_name = ANY (job_workers.queues)
    ORDER BY job_workers.started_at DESC
    LIMIT 1
) AS newest ON true
-- Skip a worker that was alive when it let these leases expire, as after a progress_timeout.
WHERE (worker.heartbeat_at > crashed.recovered_at - %(unresponsive_after)s::interval) IS NOT TRUE
    -- Skip a worker of an older release: the deploy has killed it, or may have fixed the cause.
    AND (nullif(crashed.release, '') <> newest.release) IS NOT TRUE
    AND NOT EXISTS (
        SELECT FROM job_attempts
        WHERE job_attempts.job_id = ANY (crashed.job_ids)
            AND job_attempts.finished_at > %(since)s::timestamptz
            AND job_attempts.finished_at > crashed.recovered_at
            AND job_attempts.error_class = @poison_pill()
    )
ORDER BY age DESC


-- observe/read_vitals: read the vital signs of workers, maintenance and leases.
--
-- lost_after  interval  ignore a worker or leader that was last seen longer ago than this
-- most        integer   the most overdue jobs to count
--
-- Returns one row; see Vitals for the columns. `overdue` counts up to `most` jobs that have been due for more than
-- ten seconds.
-- Index   jobs_active_running, jobs_active_waiting
SELECT (
        SELECT count(*)::integer
        FROM job_workers
        WHERE job_workers.heartbeat_at > clock_timestamp() - %(lost_after)s::interval
    ) AS workers,
    (
        SELECT maintenance_leader.leader_id
        FROM maintenance_leader
        WHERE maintenance_leader.expires_at > clock_timestamp() - %(lost_after)s::interval
        ORDER BY maintenance_leader.expires_at DESC
        LIMIT 1
    ) AS leader_id,
    (
        SELECT count(*)::integer
        FROM jobs_active
        WHERE @is_running(jobs_active)
            AND jobs_active.lease_expires < clock_timestamp()
    ) AS expired_leases,
    -- Without the ORDER BY, a planner that expects many due jobs would choose a sequential scan, which reads the
    -- whole table when there are none.
    (
        SELECT count(*)::integer
        FROM (
            SELECT FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at < statement_timestamp() - interval '10 seconds'
            ORDER BY jobs_active.scheduled_at
            LIMIT %(most)s::integer
        ) AS due
    ) AS overdue
