-- review_messages: find new messages whose job is still suspended, and mark the others as no longer new.
--
-- limit  int  at least 1
--
-- A sender resumes the job itself, unless it crashes after its commit, or the job is locked or about to be suspended.
-- So the messages of a running job stay new. For any other job, the next attempt starts after this statement's
-- snapshot, and sees them. A message whose job was purged before the commit is deleted.
--
-- Returns `job_id`, `name` and `is_awaited` (pass it to resume_jobs) of each message that was examined.
-- Locks   pgjobs_messages and jobs_active rows, SKIP LOCKED, until commit.
-- Index   pgjobs_messages_new, jobs_active_pkey, pgjobs_steps_pkey
WITH found AS MATERIALIZED (
    SELECT message.ctid,
        message.job_id,
        @topic_of(message) AS name,
        (
            SELECT EXISTS (
                SELECT FROM pgjobs_steps AS step WHERE @is_current_wait(step, job) AND @is_resumed_by(step, @topic_of(message))
            ) AND message.name NOT IN (
                @read_messages(message.job_id)
            )
            FROM jobs_active AS job
            WHERE job.id = message.job_id
        ) AS is_awaited,
        (
            SELECT true
            FROM jobs_active AS job
            JOIN pgjobs_steps AS step ON @is_current_wait(step, job) AND step.kind = 'receive'
            WHERE job.id = message.job_id AND message.name NOT IN (@read_messages(message.job_id))
            LIMIT 1
        ) AS is_receiving,
        message.sent_at
    FROM pgjobs_messages AS message
    WHERE message.is_new
        AND (SELECT job.status FROM jobs_active AS job WHERE job.id = message.job_id) IS DISTINCT FROM 'running'
    ORDER BY message.job_id
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
-- A wait without topics isn't resumed by other names. But a deploy may have given it topics, so its job is replayed soon.
unexpected AS MATERIALIZED (
    SELECT found.ctid, found.sent_at, @try_lock_if(found.job_id, @is_waiting(jobs_active)) AS locked_id
    FROM found
    WHERE found.is_receiving AND NOT found.is_awaited
),
hastened AS (
    UPDATE jobs_active
    SET scheduled_at = least(
        jobs_active.scheduled_at,
        (SELECT min(unexpected.sent_at) FROM unexpected WHERE unexpected.locked_id = jobs_active.id) + interval '10 seconds'
    )
    WHERE jobs_active.id = ANY (ARRAY(SELECT unexpected.locked_id FROM unexpected))
        AND @has_status(jobs_active, 'retryable')
),
orphans AS MATERIALIZED (
    SELECT found.ctid
    FROM found
    WHERE found.is_awaited IS NULL
        AND found.job_id NOT IN (SELECT ended.id FROM @finished_jobs(ARRAY(SELECT job_id FROM found)) AS ended)
),
deleted AS (
    DELETE FROM pgjobs_messages
    WHERE pgjobs_messages.ctid = ANY (ARRAY(SELECT orphans.ctid FROM orphans))
),
reviewed AS (
    UPDATE pgjobs_messages
    SET is_new = false
    WHERE pgjobs_messages.ctid = ANY (
            ARRAY(
                SELECT found.ctid FROM found WHERE found.is_awaited IS NOT TRUE
                EXCEPT
                SELECT unexpected.ctid FROM unexpected WHERE unexpected.locked_id IS NULL
                EXCEPT
                SELECT orphans.ctid FROM orphans
            )
        )
)
SELECT found.job_id,
    found.name,
    found.is_awaited IS TRUE AS is_awaited
FROM found
