-- read_backend: read the process id of the server process that runs this query.
--
-- Behind a pooler, it differs from the process id that the client received when it connected.
--
-- Returns `pid`.
SELECT pg_backend_pid() AS pid
