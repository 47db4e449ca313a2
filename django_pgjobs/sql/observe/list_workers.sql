-- list_workers: list the workers and their running jobs, unresponsive workers first.
--
-- unresponsive_after  interval  the time without a heartbeat after which a worker is unresponsive
-- limit               int       at least 1
-- skipped             int       the number of workers on earlier pages
--
-- Returns one row per worker; see WorkerRow for the columns. Those about its longest job and its leases are null
-- if it has no jobs.
-- Index   jobs_active_running
WITH held AS MATERIALIZED (
    SELECT jobs_active.locked_by,
        jobs_active.job_name,
        count(*)::integer AS jobs,
        min(jobs_active.locked_at) AS since,
        (array_agg(jobs_active.id ORDER BY jobs_active.locked_at))[1] AS longest_id,
        max(jobs_active.lease_expires) AS leases_end
    FROM jobs_active
    WHERE @is_running(jobs_active)
    GROUP BY jobs_active.locked_by,
        jobs_active.job_name
)
SELECT worker.worker_id,
    worker.hostname,
    worker.pid,
    worker.queues,
    worker.concurrency,
    worker.release,
    worker.memory_bytes,
    worker.is_draining,
    worker.started_at,
    worker.heartbeat_at,
    worker.heartbeat_at < statement_timestamp() - %(unresponsive_after)s::interval AS is_unresponsive,
    coalesce(sum(held.jobs), 0)::integer AS running,
    coalesce(array_agg(held.job_name ORDER BY held.jobs DESC) FILTER (WHERE held.jobs > 0), '{}') AS job_names,
    coalesce(array_agg(held.jobs ORDER BY held.jobs DESC) FILTER (WHERE held.jobs > 0), '{}') AS job_counts,
    (array_agg(held.longest_id ORDER BY held.since))[1] AS longest_id,
    (array_agg(held.job_name ORDER BY held.since))[1] AS longest_name,
    min(held.since) AS longest_since,
    max(held.leases_end) AS leases_end
FROM job_workers AS worker
LEFT JOIN held ON held.locked_by = worker.worker_id
GROUP BY worker.worker_id
ORDER BY is_unresponsive DESC,
    worker.hostname,
    worker.pid,
    worker.worker_id
LIMIT %(limit)s::integer
OFFSET %(skipped)s::integer
