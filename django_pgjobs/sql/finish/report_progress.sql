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
    CROSS JOIN LATERAL @try_lock_owned(given, %(worker_id)s::text) AS job
)
UPDATE jobs_active
SET progress = held.progress,
    advanced_at = CASE
        WHEN jobs_active.progress -> 'current' = held.progress -> 'current' THEN jobs_active.advanced_at
        ELSE statement_timestamp()
    END,
    (baseline, baseline_at) = (
        SELECT CASE WHEN report.continues THEN jobs_active.baseline ELSE (held.progress -> 'current')::float8 END,
            CASE WHEN report.continues THEN jobs_active.baseline_at ELSE statement_timestamp() END
        -- Measure again in a new attempt, when the count starts over, and after a zero that may precede a resumption.
        FROM (
            SELECT jobs_active.baseline <> 0 AND held.progress -> 'current' >= jobs_active.progress -> 'current' AS continues
        ) AS report
    )
FROM held
WHERE @is_owned_by(jobs_active, held, %(worker_id)s::text)
RETURNING jobs_active.fence_token
