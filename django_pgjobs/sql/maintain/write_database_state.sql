-- write_database_state: store facts about the database, for the admin and the health check.
--
-- facts  jsonb  an object that is merged into the stored one
--
-- Returns nothing.
-- Locks   the row of database_state, until commit.
INSERT INTO database_state AS state (
    id,
    read_at,
    facts
)
VALUES (1, clock_timestamp(), %(facts)s::jsonb)
ON CONFLICT (id) DO UPDATE
SET read_at = excluded.read_at,
    facts = state.facts || excluded.facts
