-- read_last_query: read the statement that another session of this role is running, or ran last.
--
-- pid  integer  the session's process id
--
-- Returns `query`, which is empty if the session has ended.
SELECT coalesce((SELECT session.query FROM pg_stat_get_activity(%(pid)s::integer) AS session), '') AS query
