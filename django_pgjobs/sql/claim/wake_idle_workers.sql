-- wake_idle_workers: notify some idle workers of each queue that has work.
--
-- queues  text[]
-- count   int     the maximum number of workers to notify per queue
--
-- wake_workers is for a known number of new jobs in one queue. This is for queues that are only known to
-- have pending jobs. Paused queues are skipped. For a queue that no worker serves, any idle worker is
-- notified, because it may discover undeclared queues.
--
-- Returns `channel` of each worker notified, once for each queue.
WITH chosen AS MATERIALIZED (
    SELECT waiting.queue_name,
        idle.channel
    FROM (
        SELECT given.queue_name,
            EXISTS (SELECT FROM job_workers WHERE given.queue_name = ANY (job_workers.queues)) AS is_served
        FROM unnest(%(queues)s::text[]) AS given (queue_name)
        WHERE NOT @is_paused(given.queue_name)
    ) AS waiting
    CROSS JOIN LATERAL (
        SELECT job_workers.channel
        FROM job_workers
        WHERE job_workers.channel IS NOT NULL
            AND job_workers.idle_since IS NOT NULL
            AND job_workers.heartbeat_at > clock_timestamp() - interval '10 minutes'
            AND (waiting.queue_name = ANY (job_workers.idle_queues) OR NOT waiting.is_served)
        ORDER BY random()
        LIMIT %(count)s::integer
    ) AS idle
)
SELECT chosen.channel
FROM chosen
CROSS JOIN LATERAL pg_notify(chosen.channel, chosen.queue_name) AS notified
WHERE (SELECT pg_notification_queue_usage() < 0.5)
