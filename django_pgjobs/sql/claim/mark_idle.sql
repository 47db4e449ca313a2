-- mark_idle: set the queues for which a worker is idle and can be woken.
--
-- worker_id  text
-- queues     text[]  empty if the worker is busy or has no room
--
-- Returns `worker_id`, or no row if the heartbeat has not registered the worker yet, a server crash has
-- emptied the table, or another session has locked the worker's row.
-- Locks   the worker's row, SKIP LOCKED, until commit.
UPDATE job_workers
SET idle_queues = %(queues)s::text[],
    idle_since = CASE WHEN cardinality(%(queues)s::text[]) > 0 THEN clock_timestamp() END
WHERE job_workers.worker_id = (
        SELECT worker.worker_id
        FROM job_workers AS worker
        WHERE worker.worker_id = %(worker_id)s::text
        FOR NO KEY UPDATE SKIP LOCKED
    )
RETURNING job_workers.worker_id
