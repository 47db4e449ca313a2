-- wake_workers: notify some idle workers when the caller's transaction commits.
--
-- queue  text  the notification's payload: a worker with many queues claims from this one first
-- count  int   the most workers to notify
--
-- A notification may be lost, since polling finds the jobs too. But it must never fail the caller's
-- transaction, as NOTIFY does when the server's notification queue is full.
--
-- Returns how many workers were notified.
SELECT count(pg_notify(idle.channel, %(queue)s::text)) AS notified
FROM (
    SELECT job_workers.channel
    FROM job_workers
    WHERE %(queue)s::text = ANY (job_workers.idle_queues)
        AND job_workers.channel IS NOT NULL
        -- A worker that crashed is still marked idle.
        AND job_workers.heartbeat_at > clock_timestamp() - interval '10 minutes'
    ORDER BY random()
    LIMIT %(count)s::integer
) AS idle
-- A listener that stays in a transaction fills the queue. The other half is headroom for sessions that
-- notify between now and the commit.
WHERE pg_notification_queue_usage() < 0.5
