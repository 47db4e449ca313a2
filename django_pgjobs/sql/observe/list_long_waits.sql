-- list_long_waits: list the workflows that have waited for a job or a batch for over half of their queue's target.
--
-- walked  int       examine the waits of the oldest workflows, up to this number
-- target  interval  the target of a queue that sets none
--
-- Returns one row per wait; see LongWait for the columns.
-- Index   jobs_active_pkey
SELECT wait.job_id,
    CASE wait.kind WHEN 'batch' THEN @BATCH_GATE ELSE @JOB_GATE END || wait.awaited_id AS gate
FROM (
    SELECT step.job_id, step.kind, step.awaited_id, step.claim, step.started_at, step.finished_at
    FROM pgjobs_steps AS step
    WHERE step.is_watched
    ORDER BY step.job_id
    LIMIT %(walked)s::integer
) AS wait
CROSS JOIN LATERAL (SELECT waiter.queue_name FROM jobs_active AS waiter WHERE @is_current_wait(wait, waiter) LIMIT 1) AS job
LEFT JOIN queue_config ON queue_config.queue_name = job.queue_name
WHERE statement_timestamp() - wait.started_at > coalesce(queue_config.target, %(target)s::interval) / 2
