-- stage_jobs: move up to `limit` due jobs from waiting to pending.
--
-- limit  int          at least 1
-- now    timestamptz  null for the server's clock; only tests pass a value
--
-- Safe to run in any number of processes at once. Rows are updated by ctid: see claim_jobs. The scan starts
-- at jobs_waiting_floor, to skip the dead entries that pile up while vacuum is held back. The floor is in a
-- one-element array so that the planner does not take the two bounds for a small range and sort it.
--
-- Returns one row: `staged` (the number of jobs) and `next_due` (the time until the next waiting job is due:
-- zero if due jobs remain, null if no job is waiting).
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_waiting
WITH due AS MATERIALIZED (
    SELECT jobs_active.ctid
    FROM jobs_active
    WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
        AND jobs_active.scheduled_at <= coalesce(%(now)s::timestamptz, statement_timestamp())
        AND jobs_active.scheduled_at >= ANY (ARRAY(@waiting_floor()))
    ORDER BY jobs_active.scheduled_at
    LIMIT %(limit)s::integer
    FOR NO KEY UPDATE SKIP LOCKED
),
staged AS (
    UPDATE jobs_active
    SET status = 'pending',
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
    WHERE jobs_active.ctid = ANY (ARRAY(SELECT due.ctid FROM due))
        AND jobs_active.locked_at IS NULL
    RETURNING jobs_active.id
)
SELECT counted.staged,
    CASE
        WHEN counted.staged = %(limit)s::integer THEN interval '0'
        ELSE (
            SELECT greatest(
                interval '0',
                jobs_active.scheduled_at - coalesce(%(now)s::timestamptz, clock_timestamp())
            )
            FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at > coalesce(%(now)s::timestamptz, statement_timestamp())
            ORDER BY jobs_active.scheduled_at
            LIMIT 1
        )
    END AS next_due
FROM (SELECT count(*)::integer AS staged FROM staged) AS counted
