-- count_redrive_outcomes: count the outcomes of redriven jobs.
--
-- ids    bigint[]
-- since  timestamptz  the earliest time at which any of them was redriven
--
-- Returns one row: `completed`, `failed` (failed another attempt, whether or not a retry follows),
-- `dead` (finished without success, or deleted) and `unfinished`.
-- Index   jobs_active_pkey; jobs_completed_pkey, in the partitions since then
SELECT count(*) FILTER (WHERE finished.status = 'completed')::integer AS completed,
    count(*) FILTER (
        WHERE finished.status > 'completed'
            -- `attempt` already includes a running attempt.
            OR unfinished.attempt > (unfinished.status = 'running')::integer
    )::integer AS failed,
    count(*) FILTER (
        WHERE unfinished.id IS NULL
            AND finished.status IS DISTINCT FROM 'completed'
    )::integer AS dead,
    count(unfinished.id)::integer AS unfinished
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
LEFT JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.status,
        jobs_active.attempt
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
    LIMIT 1
) AS unfinished ON true
LEFT JOIN LATERAL (
    SELECT jobs_completed.status
    FROM jobs_completed
    WHERE jobs_completed.id = wanted.id
        AND jobs_completed.completed_at >= %(since)s::timestamptz
    LIMIT 1
) AS finished ON true
