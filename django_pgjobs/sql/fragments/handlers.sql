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
