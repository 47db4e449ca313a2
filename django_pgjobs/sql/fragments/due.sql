-- Work that is due, for the statements that do it and those that only look for it.

-- pending_queues(limit): a query for the `queue_name` of each queue with pending jobs, once for each of its epochs.
WITH RECURSIVE live AS (@live_queues()), kept AS (@kept_queues(true))
SELECT queue_name FROM (TABLE live UNION ALL TABLE kept) AS found WHERE queue_name <> '' LIMIT @limit

-- waiting_floor(): a query for the time at which scans of jobs_active_waiting start.
SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor

-- first_due_time(): when the first waiting job is due, or was; null if there is none.
(
    SELECT jobs_active.scheduled_at
    FROM jobs_active
    WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
        AND jobs_active.scheduled_at >= (@waiting_floor())
    ORDER BY jobs_active.scheduled_at
    LIMIT 1
)
