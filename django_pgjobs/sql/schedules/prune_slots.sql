-- prune_slots: delete up to `limit` records of old scheduled times.
--
-- retention  interval
-- limit      int          at least 1
-- now        timestamptz  null for the server's clock; only tests pass a value
--
-- These scheduled times cannot fire again, because each schedule stores the last scheduled time that was handled.
--
-- Returns `slot_at` of each.
-- Locks   cron_runs rows, SKIP LOCKED, until commit.
-- Index   cron_runs_recorded
@prune_before(cron_runs, recorded_at, coalesce(%(now)s::timestamptz, statement_timestamp()) - %(retention)s::interval)
RETURNING slot_at
