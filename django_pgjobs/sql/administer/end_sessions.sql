-- end_sessions: terminate those sessions of a job's handler that are still in a transaction.
--
-- pids            int[]  from cancel_job_queries
-- comment         text   the comment that workers prepend to each query of the job
-- pgpool_comment  text   what follows it if the session belongs to Pgpool-II, which would fail over
--
-- Returns `is_signaled` for each session.
SELECT pg_terminate_backend(session.pid) AS is_signaled
FROM pg_stat_activity AS session
WHERE session.pid = ANY (%(pids)s::integer[])
    AND @is_busy_for(session, %(comment)s::text)
    AND NOT starts_with(session.query, %(comment)s::text || ' ' || %(pgpool_comment)s::text)
