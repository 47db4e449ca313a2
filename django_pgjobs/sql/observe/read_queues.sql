-- read_queues: read the state of each queue: pending and running jobs, workers, target, pause.
--
-- limit         int       count each queue's pending jobs up to this number
-- unresponsive_after  interval  ignore workers that have sent no heartbeat for this long
-- target        interval  the target of a queue that sets none
-- only          text      only this queue; null for all
--
-- Returns one row for each queue that has pending or running jobs, is paused, or has a worker; see QueueState for
-- the columns. `slots` is the jobs that its workers are running, plus those that they could start, in the
-- queue's pools. Wait times come from read_waits.
-- Index   jobs_active_claim, jobs_active_running
WITH RECURSIVE live AS (
    @live_queues()
),
kept AS (
    @kept_queues(floor.epoch < (SELECT last_value FROM jobs_epoch_low))
),
-- Pending jobs are counted up to the limit in each epoch, then summed.
waiting AS (
    SELECT counted.queue_name,
        sum(counted.pending) AS pending
    FROM (
        SELECT live.queue_name,
            bounded.pending
        FROM live
        CROSS JOIN LATERAL (
            SELECT count(*) AS pending
            FROM (
                SELECT
                FROM jobs_active
                WHERE jobs_active.epoch = live.epoch
                    AND jobs_active.queue_name = live.queue_name
                    AND jobs_active.status = 'pending'
                ORDER BY jobs_active.tenant_id
                LIMIT %(limit)s::integer
            ) AS first
        ) AS bounded
        UNION ALL
        SELECT kept.queue_name,
            bounded.pending
        FROM kept
        CROSS JOIN LATERAL (
            SELECT count(*) AS pending
            FROM (
                SELECT
                FROM claim_floors
                CROSS JOIN LATERAL (
                    SELECT
                    FROM jobs_active
                    WHERE @is_pending_in(jobs_active, kept.epoch, kept.queue_name, claim_floors.tenant_id)
                        AND (jobs_active.claim_order, jobs_active.id) >= (claim_floors.claim_order, claim_floors.job_id)
                    ORDER BY jobs_active.claim_order, jobs_active.id
                    LIMIT %(limit)s::integer
                ) AS behind
                WHERE claim_floors.generation = (SELECT jobs_floors.last_value FROM jobs_floors)
                    AND claim_floors.epoch = kept.epoch
                    AND claim_floors.queue_name = kept.queue_name
                LIMIT %(limit)s::integer
            ) AS first
        ) AS bounded
    ) AS counted
    WHERE counted.pending > 0
        AND (%(only)s::text IS NULL OR counted.queue_name = %(only)s::text)
    GROUP BY counted.queue_name
),
owned AS (
    SELECT jobs_active.queue_name,
        count(*) AS running
    FROM jobs_active
    WHERE @is_running(jobs_active)
    GROUP BY jobs_active.queue_name
),
served AS (
    SELECT queue.queue_name,
        count(*) FILTER (WHERE NOT job_workers.is_draining) AS workers,
        count(*) FILTER (WHERE job_workers.is_draining) AS draining,
        sum(coalesce((job_workers.slots -> queue.queue_name -> 'all')::integer, job_workers.concurrency)) AS slots
    FROM job_workers
    CROSS JOIN LATERAL unnest(job_workers.queues) AS queue (queue_name)
    WHERE job_workers.heartbeat_at > clock_timestamp() - %(unresponsive_after)s::interval
    GROUP BY queue.queue_name
),
names AS (
    SELECT waiting.queue_name FROM waiting
    UNION
    SELECT owned.queue_name FROM owned
    UNION
    SELECT served.queue_name FROM served
    UNION
    SELECT queue_config.queue_name FROM queue_config WHERE queue_config.paused
)
SELECT names.queue_name,
    coalesce(queue_config.paused, false) AS is_paused,
    least(coalesce(waiting.pending, 0), %(limit)s::integer)::integer AS pending,
    coalesce(owned.running, 0)::integer AS running,
    coalesce(served.workers, 0)::integer AS workers,
    coalesce(served.draining, 0)::integer AS draining,
    coalesce(served.slots, 0)::integer AS slots,
    coalesce(queue_config.target, %(target)s::interval) AS target,
    coalesce(queue_config.paused_by, '') AS paused_by,
    coalesce(queue_config.pause_reason, '') AS pause_reason,
    clock_timestamp() - queue_config.paused_at AS paused_for
FROM names
LEFT JOIN waiting ON waiting.queue_name = names.queue_name
LEFT JOIN owned ON owned.queue_name = names.queue_name
LEFT JOIN served ON served.queue_name = names.queue_name
LEFT JOIN queue_config ON queue_config.queue_name = names.queue_name
WHERE %(only)s::text IS NULL OR names.queue_name = %(only)s::text
ORDER BY names.queue_name
