-- The sessions and transactions of handlers.

-- keeps_snapshot(): whether this transaction can't see what was committed after its first statement.
(current_setting('transaction_isolation') IN ('repeatable read', 'serializable'))

-- receipt(job_id): what save_receipt has stored for an atomic job that has committed; otherwise null.
(SELECT job_cursors.cursor -> '$receipt' FROM job_cursors WHERE job_cursors.job_id = @job_id)

-- is_other_session(session): whether a row of pg_stat_activity is another client with this database and login.
(@session.datname = current_database() AND @session.usename = session_user
    AND @session.backend_type = 'client backend' AND @session.pid <> pg_backend_pid())

-- has_comment(session, comment): whether its latest query, or else its transaction, is labeled with a job's comment.
(starts_with(@session.query, @comment) OR @session.application_name = @comment)

-- is_busy_for(session, comment): whether another session is in a query or transaction of the job with this comment.
-- An idle one may already serve another job.
(@session.datname = current_database() AND @session.pid <> pg_backend_pid()
    AND @session.state <> 'idle' AND starts_with(@session.query, @comment))

-- is_orphan(session, pid, comment, opened, lost): whether it is the session of a lost connection; see end_orphaned_session.
-- Signaling one that waits in SyncRep would publish a commit that no standby has confirmed.
(@is_other_session(@session) AND @session.wait_event IS DISTINCT FROM 'SyncRep' AND (
    @session.pid = @pid AND @session.backend_start <= statement_timestamp() - @opened
    OR @has_comment(@session, @comment) AND @session.state <> 'idle'
        AND coalesce(@session.xact_start, @session.query_start) <= statement_timestamp() - @lost
))

-- lock_waits(prefix, time): the `job_id`, as text, of handlers whose query has been waiting for a lock for that long, with
-- the `pid`, `application` and `open_for` of the session that holds it. `prefix` starts the comment of a job's queries.
(
    SELECT DISTINCT ON (waiter.job_id) waiter.job_id,
        holder.pid,
        coalesce(holder.application_name, '') AS application,
        clock_timestamp() - holder.xact_start AS open_for
    FROM (
        SELECT session.pid, split_part(substr(session.query, length(@prefix) + 1), ' ', 1) AS job_id
        FROM pg_stat_activity AS session
        WHERE session.datname = current_database()
            AND session.wait_event_type = 'Lock'
            AND starts_with(session.query, @prefix)
            AND session.query_start <= clock_timestamp() - @time
        ORDER BY session.query_start
        LIMIT 100
    ) AS waiter
    CROSS JOIN LATERAL (
        WITH RECURSIVE chain AS (
            SELECT (pg_blocking_pids(waiter.pid))[1] AS pid, 1 AS depth
            UNION ALL
            SELECT (pg_blocking_pids(chain.pid))[1], chain.depth + 1
            FROM chain
            WHERE chain.pid IS NOT NULL
                AND chain.depth < 10
        )
        SELECT chain.pid
        FROM chain
        WHERE chain.pid IS NOT NULL
        ORDER BY chain.depth DESC
        LIMIT 1
    ) AS head
    JOIN pg_stat_activity AS holder ON holder.pid = head.pid
    ORDER BY waiter.job_id
)
