-- is_session_working: whether the server may still answer a handler's statement.
--
-- pid      int       of its session; null behind a pooler
-- comment  text      what its queries start with, or null
-- age      interval  how long the statement must have been running
--
-- Behind a pooler, a session without the comment can't be identified, so any long statement counts.
--
-- Returns `is_working`.
SELECT coalesce(
        bool_or(session.wait_event_type IS DISTINCT FROM 'Client')
            FILTER (WHERE session.pid = %(pid)s::integer OR session.state <> 'idle' AND @has_comment(session, %(comment)s::text)),
        bool_or(%(pid)s::integer IS NULL AND session.wait_event_type IS DISTINCT FROM 'Client')
            FILTER (WHERE coalesce(session.query_start NOT BETWEEN now() - %(age)s::interval AND clock_timestamp(), true)),
        false
    ) AS is_working
FROM pg_stat_activity AS session
WHERE @is_other_session(session)
