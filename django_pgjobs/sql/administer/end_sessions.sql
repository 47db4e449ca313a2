-- end_sessions: cancel the queries of a job's handler, and terminate its sessions that are in a transaction.
--
-- comment  text         the comment that workers prepend to each query of the job
-- since    timestamptz  the start of the attempt
--
-- This needs no help from the worker, but only works for sessions that this role may see and signal.
-- An idle session holds nothing and may already serve another job, so it is left alone.
--
-- Returns `is_signaled` for each session.
SELECT CASE
        WHEN session.state = 'active' AND session.xact_start = session.query_start
        THEN pg_cancel_backend(session.pid)
        ELSE pg_terminate_backend(session.pid)
    END AS is_signaled
FROM pg_stat_activity AS session
WHERE session.datname = current_database()
    AND session.pid <> pg_backend_pid()
    AND session.state <> 'idle'
    AND session.query_start >= %(since)s::timestamptz
    AND starts_with(session.query, %(comment)s::text)
