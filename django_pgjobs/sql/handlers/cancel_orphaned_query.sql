-- cancel_orphaned_query: cancel the query that a handler's lost connection has left running.
--
-- pid       int       see end_orphaned_session
-- comment   text
-- opened    interval
-- lost      interval
--
-- Returns `is_signaled` for each session of the connection that still exists.

-- Pgpool-II passes a session on to its next client, so a newer query isn't the handler's.
SELECT CASE
        WHEN session.state = 'active' AND session.query_start <= statement_timestamp() - %(lost)s::interval
        THEN pg_cancel_backend(session.pid)
        ELSE false
    END AS is_signaled
FROM pg_stat_activity AS session
WHERE @is_orphan(session, %(pid)s::integer, %(comment)s::text, %(opened)s::interval, %(lost)s::interval)
