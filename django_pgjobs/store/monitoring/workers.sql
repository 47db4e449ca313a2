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
    EXISTS (
        SELECT FROM job_workers AS newer
        WHERE newer.started_at > job_workers.heartbeat_at AND newer.queues && job_workers.queues
    ) AS is_replaced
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
