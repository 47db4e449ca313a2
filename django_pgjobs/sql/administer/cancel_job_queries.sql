-- cancel_job_queries: cancel the queries of a job's handler.
--
-- comment  text         the comment that workers prepend to each query of the job
-- since    timestamptz  the start of the attempt
--
-- This needs no help from the worker, but only works for sessions that this role may see and signal.
--
-- Returns `pid`, `is_cancelled` and `is_in_transaction` for each session that isn't idle.
SELECT session.pid,
    CASE WHEN session.state = 'active' THEN pg_cancel_backend(session.pid) ELSE false END AS is_cancelled,
    session.state <> 'active' OR session.xact_start IS DISTINCT FROM session.query_start AS is_in_transaction
FROM pg_stat_activity AS session
WHERE @is_busy_for(session, %(comment)s::text)
    AND session.query_start >= %(since)s::timestamptz
