-- read_database_state: read what maintenance has found last about the database.
--
-- Returns `age`, since it has looked, and `facts` as JSON; nothing where it never has.
-- Index   the primary key
SELECT clock_timestamp() - database_state.read_at AS age,
    database_state.facts::text AS facts
FROM database_state
-- The first look may have met a lock before it came to the tables.
WHERE database_state.facts ?& ARRAY['open', 'jobs']
