-- expire_jobs: cancel up to `limit` jobs that have not started by their expires_at.
--
-- limit  int          at least 1
-- now    timestamptz  null for the server's clock; only tests pass a value
--
-- For jobs that have started before, see expire_retries.
--
-- Returns `id` of each expired job.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_expiry
WITH expired AS MATERIALIZED (
    SELECT jobs_active.id
    FROM jobs_active
    WHERE jobs_active.expires_at <= coalesce(%(now)s::timestamptz, statement_timestamp())
        AND jobs_active.status <> 'running'
        -- The conditions above select the range of the index. Without CASE and statistics, the planner
        -- assumes that few rows in it have expired, and chooses a sort.
        AND CASE WHEN @has_expired(jobs_active, coalesce(%(now)s::timestamptz, statement_timestamp())) THEN true END
    ORDER BY jobs_active.expires_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
finished AS (
    DELETE FROM jobs_active
    WHERE jobs_active.id = ANY (ARRAY(SELECT expired.id FROM expired))
        AND jobs_active.status <> 'running'
    RETURNING @kept_columns(jobs_active),
        'cancelled' AS status,
        coalesce(%(now)s::timestamptz, clock_timestamp()) AS finished_at,
        NULL AS error_class,
        @expiry_reason(jobs_active) AS error_message,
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
