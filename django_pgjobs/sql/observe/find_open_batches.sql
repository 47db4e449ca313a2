-- find_open_batches: find the batches that have unfinished jobs, the newest first.
--
-- walked  int  maximum number of ids to visit; a job with dependents also has one
-- limit   int  at least 1
--
-- Returns `id` and `created_at` of each.
-- Index   jobs_active_batch

-- Loose index scan: skip from each batch to the previous one.
WITH RECURSIVE members AS (
    SELECT 9223372036854775807 AS batch_id, 0 AS step
    UNION ALL
    SELECT next.batch_id, members.step + 1
    FROM members
    CROSS JOIN LATERAL (
        SELECT jobs_active.batch_id
        FROM jobs_active
        WHERE jobs_active.batch_id < members.batch_id
        ORDER BY jobs_active.batch_id DESC, jobs_active.id DESC
        LIMIT 1
    ) AS next
    WHERE members.step < %(walked)s::integer
)
SELECT job_batches.id,
    job_batches.created_at
FROM members
JOIN job_batches ON job_batches.id = members.batch_id
ORDER BY job_batches.id DESC
LIMIT %(limit)s::integer
