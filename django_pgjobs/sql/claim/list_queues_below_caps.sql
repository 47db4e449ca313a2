-- list_queues_below_caps: list the queues in which an idle worker could start a job of these capped tenants.
--
-- tenant_ids  bigint[]  tenants that have just finished an attempt
--
-- The result is only a hint, read without a lock: the claim counts again. It costs almost nothing while no
-- worker is idle. Jobs in kept epochs are ignored.
--
-- Returns `queue_name` of each.
-- Index   jobs_active_claim, jobs_active_running
WITH idle AS MATERIALIZED (
    SELECT DISTINCT queues.queue_name
    FROM job_workers
    CROSS JOIN LATERAL unnest(job_workers.idle_queues) AS queues (queue_name)
),
below AS MATERIALIZED (
    SELECT tenant_config.tenant_id
    FROM tenant_config
    CROSS JOIN LATERAL (
        SELECT count(*) AS count
        FROM jobs_active
        WHERE jobs_active.epoch = ANY (@epochs(jobs_running_epoch_low, jobs_running_epoch))
            AND jobs_active.tenant_id = tenant_config.tenant_id
            AND jobs_active.status = 'running'
            AND jobs_active.locked_at IS NOT NULL
    ) AS running
    WHERE EXISTS (SELECT FROM idle)
        AND tenant_config.tenant_id = ANY (%(tenant_ids)s::bigint[])
        AND tenant_config.max_concurrent_jobs > running.count
)
SELECT idle.queue_name
FROM idle
CROSS JOIN LATERAL (
    SELECT job.tenant_id
    FROM below
    CROSS JOIN LATERAL @any_pending_job(idle.queue_name, below.tenant_id) AS job
    LIMIT 1
) AS startable
