-- expire_retries: cancel up to `limit` jobs whose retry has not started by their expires_at.
--
-- limit  int  from 1 to 1000
--
-- Returns `id` of each expired job.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_expiry
WITH expired AS MATERIALIZED (
    SELECT late.id
    FROM (
        SELECT job.id
        FROM jobs_active AS job
        WHERE job.status <> 'running'
            AND @is_late_retry(job, statement_timestamp())
        ORDER BY job.expires_at
        -- With only a parameter, a generic plan expects a tenth of all rows, which would trigger JIT.
        LIMIT 1000
        FOR UPDATE SKIP LOCKED
    ) AS late
    LIMIT %(limit)s::integer
),
finished AS (
    DELETE FROM jobs_active
    WHERE jobs_active.id = ANY (ARRAY(SELECT expired.id FROM expired))
        AND jobs_active.status <> 'running'
    RETURNING @kept_columns(jobs_active),
        'cancelled' AS status,
        clock_timestamp() AS finished_at,
        (SELECT latest.error_class FROM @last_ending(jobs_active) AS latest) AS error_class,
        concat(
            'Expired: not retried by ' || jobs_active.expires_at::text || '.',
            (
                SELECT ' The last error was: ' || nullif(concat_ws(': ', latest.error_class, latest.error_message), '')
                FROM @last_ending(jobs_active) AS latest
            )
        ) AS error_message,
        @expired() AS fingerprint,
        NULL AS result,
        NULL AS log,
        @EXPIRED_END AS end_reason,
        NULL AS cause_id,
        jobs_active.held_by AS cause_gate
),
buried AS (
    @move_to_history(finished)
    RETURNING id,
        @after_end(true) AS batch_id
)
SELECT buried.id
FROM buried
