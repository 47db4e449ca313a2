-- report_progress: store the progress that the handlers of running jobs have reported.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  all arrays have the same length
-- progress      jsonb[]
-- worker_id     text
--
-- Separate from renew_leases, so that progress stays current however rarely leases are renewed.
-- No indexed column is written. A locked row is skipped, and reported again a second later.
--
-- Returns `fence_token` of each attempt whose progress was stored.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id,
        job.fence_token,
        given.progress
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(progress)s::jsonb[]
    ) AS given (id, fence_token, progress)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.fence_token
        FROM jobs_active
        WHERE jobs_active.id = given.id
            AND jobs_active.fence_token = given.fence_token
            AND jobs_active.locked_by = %(worker_id)s::text
            AND jobs_active.status = 'running'
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
UPDATE jobs_active
SET progress = held.progress
FROM held
WHERE jobs_active.id = held.id
    AND jobs_active.fence_token = held.fence_token
    AND jobs_active.locked_by = %(worker_id)s::text
    AND jobs_active.status = 'running'
RETURNING jobs_active.fence_token
