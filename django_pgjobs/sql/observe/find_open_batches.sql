-- find_open_batches: find the batches that have unfinished jobs, the newest first.
--
-- before  bigint  only batches with a lower id
-- walked  int     maximum number of ids to visit; a job with dependents also has one
-- limit   int     at least 1
--
-- Returns `id` and `created_at` of each. If the scan stops early, a last row has the id that it reached, and no time.
-- Index   jobs_active_batch

-- Loose index scan: skip from each batch to the previous one.
WITH RECURSIVE members AS (
    SELECT %(before)s::bigint AS batch_id, 0 AS step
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
SELECT members.batch_id AS id,
    job_batches.created_at
FROM members
LEFT JOIN job_batches ON job_batches.id = members.batch_id
    AND members.step < %(walked)s::integer
WHERE members.step > 0
    AND (job_batches.id IS NOT NULL OR members.step = %(walked)s::integer)
ORDER BY members.batch_id DESC
LIMIT %(limit)s::integer
