-- record_reaper_run: store when the reaper last ran; see maintenance/reaper.py.
--
-- at  timestamptz  on the server's clock
--
-- The table is unlogged, so a crash or a failover leaves no record. `read_at` stays that of the other facts.
--
-- Returns nothing.
-- Locks   the row of database_state, until commit.
INSERT INTO database_state AS state (id, read_at, facts)
VALUES (1, %(at)s::timestamptz, jsonb_build_object('reaped_at', %(at)s::timestamptz))
ON CONFLICT (id) DO UPDATE
SET facts = state.facts || excluded.facts
