-- list_unresponsive_workers: list the workers that have jobs in flight and have missed several heartbeats.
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
        count(DISTINCT nullif(jobs_active.tenant_id, 0))::integer AS tenants,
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
