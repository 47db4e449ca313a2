-- Where jobs are in the indexes of jobs_active. See docs/internals/vacuum.md for epochs.

-- live_queues(): the body of a recursive query named `live`: each `epoch` and `queue_name` with pending jobs.
-- Loose index scan: jump from the first job of one queue to that of the next, with one probe each.
-- It starts from a dummy row that sorts before all queues.
SELECT last_value AS epoch, '' AS queue_name
FROM jobs_epoch_low
UNION ALL
SELECT next.epoch, next.queue_name
FROM live
CROSS JOIN LATERAL (
    SELECT job.epoch, job.queue_name
    FROM jobs_active AS job
    WHERE (job.epoch, job.queue_name) > (live.epoch, live.queue_name)
        AND job.status = 'pending'
    ORDER BY job.epoch, job.queue_name
    LIMIT 1
) AS next

-- epochs(low, newest): an array of the epochs between the values of two sequences.
ARRAY(SELECT generate_series(@low.last_value, @newest.last_value) FROM @low, @newest)

-- is_running(job): the condition with which the planner finds running jobs in jobs_active_running.
@job.status = 'running'
    AND @job.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
    AND @job.locked_at IS NOT NULL

-- priority_worth(queue): how many milliseconds of waiting one priority step is worth: 2^46 in a queue without aging.
coalesce(
    (SELECT extract(epoch FROM queue_config.priority_aging) * 1000 FROM queue_config WHERE queue_config.queue_name = @queue),
    70368744177664
)::bigint

-- queueing_columns(): the columns that place a job in its queue, which each insert computes.
epoch, scheduled_at, expires_at, status, priority_worth
