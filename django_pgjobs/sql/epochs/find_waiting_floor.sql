-- find_waiting_floor: find the earliest due time of waiting jobs.
--
-- The search starts at the current floor. The result is at least a few seconds in the past, because a
-- transaction that is writing now read the clock a moment ago.
--
-- Returns `floor` in microseconds since 1970.
-- Index   jobs_active_waiting
SELECT (extract(epoch FROM least(@first_due_time(), statement_timestamp() - interval '5 seconds')) * 1000000)::bigint AS floor
