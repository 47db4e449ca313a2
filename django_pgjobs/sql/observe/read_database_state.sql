-- read_database_state: read the result of the maintenance process's last database check.
--
-- Returns `age` (the time since the check) and `facts` as JSON, or no row if there has been no check.
-- Index   the primary key
SELECT clock_timestamp() - database_state.read_at AS age,
    database_state.facts::text AS facts
FROM database_state
-- The first check may have been stopped by a lock before it reached the tables.
WHERE database_state.facts ?& ARRAY['open', 'jobs']
