-- read_reaper_run: read the time that record_reaper_run stored.
--
-- Returns `reaped_at`; null or no row if there is none.
SELECT (database_state.facts ->> 'reaped_at')::timestamptz AS reaped_at
FROM database_state
