-- administer/request_inspection: ask the worker of a running job to keep storing its stack and log for a while.
--
-- job_id    bigint
-- duration  interval  from now; a longer request that is still in effect is kept
--
-- Returns the server's time as `requested_at`, or no row if the job isn't running or its row is locked.
-- Locks   the row of jobs_active, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET inspect_until = greatest(jobs_active.inspect_until, clock_timestamp() + %(duration)s::interval)
WHERE jobs_active.id = (
        SELECT job.id
        FROM jobs_active AS job
        WHERE job.id = %(job_id)s::bigint
            AND job.status = 'running'
        FOR NO KEY UPDATE SKIP LOCKED
    )
RETURNING clock_timestamp() AS requested_at


-- finish/report_inspection: store the stack and log of a running job that an operator is inspecting.
--
-- job_id       bigint
-- fence_token  bigint
-- worker_id    text
-- inspection   jsonb   an object, to which the fencing token and the time are added
--
-- No indexed column is written. A locked row is skipped, and reported again at the next check.
--
-- Returns `id` of the job if it was stored.
-- Locks   the row of jobs_active, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET inspection = %(inspection)s::jsonb
    || jsonb_build_object('fence_token', jobs_active.fence_token, 'taken_at', clock_timestamp())
WHERE jobs_active.id = (
        SELECT job.id
        FROM jobs_active AS job
        WHERE job.id = %(job_id)s::bigint
        FOR NO KEY UPDATE SKIP LOCKED
    )
    AND jobs_active.fence_token = %(fence_token)s::bigint
    AND jobs_active.locked_by = %(worker_id)s::text
    AND jobs_active.status = 'running'
RETURNING jobs_active.id


-- administer/cancel_job_queries: cancel the queries of a job's handler.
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


-- administer/end_sessions: terminate those sessions of a job's handler that are still in a transaction.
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
    AND NOT @is_labeled(session.query, %(comment)s::text || ' ' || %(pgpool_comment)s::text)


-- administer/refresh_activity: let this transaction see the current pg_stat_activity, not what it first read.
--
-- Returns nothing useful.
SELECT pg_stat_clear_snapshot() AS cleared
