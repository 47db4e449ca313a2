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
WHERE @is_other_session(session)
    AND (
        session.pid = %(pid)s::integer AND session.backend_start <= statement_timestamp() - %(opened)s::interval
        OR @has_comment(session, %(comment)s::text) AND session.xact_start <= statement_timestamp() - %(lost)s::interval
    )
    -- Terminating it would publish a commit that no standby has confirmed.
    AND session.wait_event IS DISTINCT FROM 'SyncRep'
