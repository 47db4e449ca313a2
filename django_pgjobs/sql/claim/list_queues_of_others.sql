-- list_queues_of_others: list the queues that only other workers serve and where these tenants have pending jobs.
--
-- tenant_ids  bigint[]
-- queues      text[]    the queues that the calling worker serves
-- lost_after  interval  workers with no heartbeat for this long are ignored
--
-- The result is only a hint. Paused queues and jobs in kept epochs are ignored.
--
-- Returns `queue_name` of each.
-- Index   jobs_active_claim
WITH served AS MATERIALIZED (
    SELECT DISTINCT queues.queue_name
    FROM job_workers
    CROSS JOIN LATERAL unnest(job_workers.queues) AS queues (queue_name)
    WHERE queues.queue_name <> ALL (%(queues)s::text[])
        AND job_workers.heartbeat_at > clock_timestamp() - %(lost_after)s::interval
        AND NOT @is_paused(queues.queue_name)
)
SELECT served.queue_name
FROM served
CROSS JOIN LATERAL (
    SELECT job.tenant_id
    FROM unnest(%(tenant_ids)s::bigint[]) AS given (tenant_id)
    CROSS JOIN LATERAL @any_pending_job(served.queue_name, given.tenant_id) AS job
    LIMIT 1
) AS pending
