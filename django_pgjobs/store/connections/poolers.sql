-- observe/read_backend: read the process id of the server process that runs this query.
--
-- Behind a pooler, it differs from the process id that the client received when it connected.
--
-- Returns `pid`.
SELECT pg_backend_pid() AS pid


-- observe/read_last_query: read the statement that another session of this role is running, or ran last.
--
-- pid  integer  the session's process id
--
-- Returns `query`, which is empty if the session has ended.
SELECT coalesce((SELECT session.query FROM pg_stat_get_activity(%(pid)s::integer) AS session), '') AS query
