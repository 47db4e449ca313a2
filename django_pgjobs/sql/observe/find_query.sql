-- find_query: find the query that the handler of a running job is waiting for, or ran last.
--
-- comment  text  the comment that workers prepend to each query of the job
--
-- Only superusers and members of pg_read_all_stats see the queries of other roles.
--
-- Returns at most one row; see RunningQuery for the columns.
SELECT session.pid,
    session.query,
    session.state = 'active' AS is_active,
    clock_timestamp() - CASE
        WHEN session.state = 'active' THEN session.query_start
        ELSE session.state_change
    END AS age,
    CASE WHEN session.state = 'active' THEN session.wait_event_type || ': ' || session.wait_event END AS waits_for
FROM pg_stat_activity AS session
WHERE session.datname = current_database()
    AND starts_with(session.query, %(comment)s::text)
ORDER BY is_active DESC, session.query_start DESC
LIMIT 1
