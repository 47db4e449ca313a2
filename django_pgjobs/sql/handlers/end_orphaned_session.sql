-- end_orphaned_session: terminate a session that holds its locks although the handler's connection is lost.
--
-- pid       int       see is_session_working
-- comment   text
-- opened    interval  how long ago the connection was opened; after a failover, a newer session may have its pid
-- lost      interval  how long ago it was lost; a newer transaction belongs to another attempt
--
-- Returns `is_signaled` for each session.
SELECT pg_terminate_backend(session.pid) AS is_signaled
FROM pg_stat_activity AS session
WHERE @is_orphan(session, %(pid)s::integer, %(comment)s::text, %(opened)s::interval, %(lost)s::interval)
