-- prune_slots: delete up to `limit` old records of slots.
--
-- retention  interval
-- limit      int          at least 1
-- now        timestamptz  null for the server's clock; only tests pass a value
--
-- These slots cannot fire again: each schedule has the last slot that was handled.
--
-- Returns `slot_at` of each.
-- Locks   cron_runs rows, SKIP LOCKED, until commit.
-- Index   cron_runs_recorded
WITH old AS MATERIALIZED (
    SELECT cron_runs.ctid
    FROM cron_runs
    WHERE cron_runs.recorded_at
        < coalesce(%(now)s::timestamptz, statement_timestamp()) - %(retention)s::interval
    ORDER BY cron_runs.recorded_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM cron_runs
WHERE cron_runs.ctid = ANY (ARRAY(SELECT old.ctid FROM old))
RETURNING slot_at
