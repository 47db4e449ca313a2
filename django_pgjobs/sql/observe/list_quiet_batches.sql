-- list_quiet_batches: list the unfinished batches in which no job has finished for longer than the target.
--
-- since   timestamptz  ignore members that finished before this time
-- walked  int          maximum number of ids to visit, the oldest first; a job with dependents also has one
-- target  interval     the target of a queue that sets none; a batch has that of its first unfinished member
--
-- Returns one row per batch; see QuietBatch for the columns.
-- Index   jobs_active_batch, jobs_completed_batch

-- Loose index scan: skip from each batch to the next.
WITH RECURSIVE members AS (
    SELECT 0::bigint AS batch_id, '' AS queue_name, 0 AS step
    UNION ALL
    SELECT next.batch_id, next.queue_name, members.step + 1
    FROM members
    CROSS JOIN LATERAL (
        SELECT jobs_active.batch_id, jobs_active.queue_name
        FROM jobs_active
        WHERE jobs_active.batch_id > members.batch_id
        ORDER BY jobs_active.batch_id, jobs_active.id
        LIMIT 1
    ) AS next
    WHERE members.step < %(walked)s::integer
),
old AS MATERIALIZED (
    SELECT batch.id, batch.created_at, coalesce(queue_config.target, %(target)s::interval) AS target
    FROM members
    CROSS JOIN LATERAL (
        SELECT job_batches.id, job_batches.created_at FROM job_batches WHERE job_batches.id = members.batch_id LIMIT 1
    ) AS batch
    LEFT JOIN queue_config ON queue_config.queue_name = members.queue_name
    WHERE statement_timestamp() - batch.created_at > coalesce(queue_config.target, %(target)s::interval)
)
SELECT old.id,
    statement_timestamp() - quiet.since AS age
FROM old
CROSS JOIN LATERAL (
    SELECT coalesce(max(last.completed_at), old.created_at) AS since
    FROM (
        SELECT jobs_completed.completed_at
        FROM jobs_completed
        WHERE jobs_completed.batch_id = old.id
            AND jobs_completed.completed_at > %(since)s::timestamptz
        ORDER BY jobs_completed.id DESC
        LIMIT 50
    ) AS last
) AS quiet
WHERE statement_timestamp() - quiet.since > old.target
ORDER BY old.id
