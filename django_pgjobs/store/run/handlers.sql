-- handlers/check_fence: do the fencing check in a transaction whose snapshot may be old.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
--
-- Unlike a read, a lock follows a row to its latest version. KEY SHARE doesn't conflict with the updates of heartbeats
-- and progress, but raises a serialization failure after an update made under FOR UPDATE. Every statement that ends or
-- cancels an attempt locks the row FOR UPDATE.
--
-- Returns `cancel_requested`, or no row if the lease is lost.
-- Locks   the row of jobs_active, FOR KEY SHARE, until commit.
-- Index   jobs_active_pkey
SELECT jobs_active.cancel_requested
FROM jobs_active
WHERE jobs_active.id = %(job_id)s::bigint
    AND jobs_active.fence_token = %(fence_token)s::bigint
FOR KEY SHARE


-- handlers/save_receipt: record an atomic job's success as its last cursor. Run check_fence first.
--
-- id           bigint
-- fence_token  bigint  of the attempt
-- result       text
-- log          text
--
-- Returns nothing.
-- Locks   the row of job_cursors, until commit.
-- Index   job_cursors_pkey
INSERT INTO job_cursors (job_id, fence_token, cursor)
SELECT %(id)s::bigint,
    %(fence_token)s::bigint,
    jsonb_build_object('$receipt', jsonb_build_array(%(result)s::text, %(log)s::text))
ON CONFLICT (job_id) DO UPDATE
SET fence_token = excluded.fence_token,
    cursor = excluded.cursor


-- handlers/read_receipt: read the success that an attempt of an atomic job has committed.
--
-- job_id  bigint
--
-- Returns a JSON array of its result and its log, or null.
-- Index   job_cursors_pkey
SELECT @receipt(%(job_id)s::bigint)::text


-- handlers/find_committed_jobs: find up to `limit` running jobs that have a receipt.
--
-- limit  int  at least 1
--
-- Returns `id`, `fence_token`, `locked_by`, `job_name`, `payload` and `meta` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running, job_cursors_pkey

-- Without statistics, the planner would charge the receipt's lookup to most of the table, and use JIT.
WITH running AS MATERIALIZED (
    SELECT jobs_active.id, jobs_active.fence_token FROM jobs_active WHERE @is_running(jobs_active)
)
SELECT job.id,
    job.fence_token,
    job.locked_by,
    job.job_name,
    job.payload::text AS payload,
    job.meta::text AS meta
FROM running
CROSS JOIN LATERAL (
    SELECT jobs_active.id, jobs_active.fence_token, jobs_active.locked_by, jobs_active.job_name, jobs_active.payload,
        jobs_active.meta
    FROM jobs_active
    WHERE jobs_active.id = running.id
        AND jobs_active.fence_token = running.fence_token
        AND @receipt(running.id) IS NOT NULL
    FOR UPDATE SKIP LOCKED
) AS job
LIMIT %(limit)s::integer


-- handlers/is_session_working: check whether the server may still answer a handler's statement.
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


-- handlers/cancel_orphaned_query: cancel the query that a handler's lost connection has left running.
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


-- handlers/end_orphaned_session: terminate a session that holds its locks although the handler's connection is lost.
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
