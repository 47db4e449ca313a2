-- end_pauses: resume the queues whose pause has expired.
--
-- Returns the name of each. The stager then finds their pending jobs and wakes workers.
-- Locks   queue_config rows, SKIP LOCKED, until commit.
WITH due AS MATERIALIZED (
    SELECT queue_config.queue_name,
        queue_config.paused_until
    FROM queue_config
    WHERE @is_over(queue_config)
    FOR NO KEY UPDATE SKIP LOCKED
),
resumed AS (
    UPDATE queue_config
    SET paused = false,
        paused_at = NULL,
        paused_by = '',
        pause_reason = '',
        paused_until = NULL
    FROM due
    WHERE queue_config.queue_name = due.queue_name
),
recorded AS (
    @record_resumed('resume queue', due.queue_name)
)
SELECT due.queue_name
FROM due
