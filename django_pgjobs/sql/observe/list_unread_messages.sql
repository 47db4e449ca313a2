-- list_unread_messages: list the messages that have been unread for over half of the target, while their job waits for one.
--
-- walked  int       examine this many jobs with messages, oldest first
-- limit   int       maximum number of rows
-- target  interval  the target of a queue that sets none
--
-- Returns one row per wait and message; see UnreadMessage for the columns.
-- Index   jobs_active_pkey

-- Loose index scan of both tables in turn, which skips the messages of finished jobs and the jobs without messages.
WITH RECURSIVE recipients AS (
    SELECT 0::bigint AS id, 0 AS step
    UNION ALL
    SELECT next.job_id, recipients.step + 1
    FROM recipients
    CROSS JOIN LATERAL @next_value(jobs_active, id, recipients.id) AS unfinished
    CROSS JOIN LATERAL @next_value(pgjobs_messages, job_id, unfinished.id - 1) AS next
    WHERE recipients.step < %(walked)s::integer
)
SELECT recipients.id AS job_id, unread.job_name, unread.sent_as, unread.topics, unread.age
FROM recipients
CROSS JOIN LATERAL (
    SELECT job.job_name,
        job.queue_name,
        @topic_of(message) AS sent_as,
        ARRAY(SELECT jsonb_array_elements_text(coalesce(wait.topics, jsonb_build_array(wait.name)))) AS topics,
        statement_timestamp() - greatest(message.sent_at, wait.started_at) AS age
    FROM jobs_active AS job
    JOIN pgjobs_steps AS wait ON @is_current_wait(wait, job) AND wait.kind = 'receive'
    JOIN pgjobs_messages AS message ON message.job_id = job.id
    WHERE job.id = recipients.id
        AND message.name NOT IN (
            @read_messages(recipients.id)
        )
    LIMIT 20
) AS unread
LEFT JOIN queue_config ON queue_config.queue_name = unread.queue_name
WHERE unread.age > coalesce(queue_config.target, %(target)s::interval) / 2
LIMIT %(limit)s::integer
