-- steps/find_recipient: find the unfinished job that a message is for.
--
-- job_id  bigint
--
-- Returns its `job_name` and `tenant_id`, or no row.
-- Index   jobs_active_pkey
SELECT jobs_active.job_name,
    jobs_active.tenant_id
FROM jobs_active
WHERE jobs_active.id = %(job_id)s::bigint


-- steps/find_dead_recipient: find the dead job that a message is for.
--
-- job_id  bigint
--
-- Returns its `job_name` and `tenant_id`, or no row.
-- Index   jobs_completed_unsuccessful, in every partition
SELECT job.job_name,
    job.tenant_id
FROM jobs_completed AS job
WHERE job.status = 'dead' AND job.id = %(job_id)s::bigint


-- steps/count_unread_messages: count the messages that a job has accepted and not received.
--
-- job_id  bigint
--
-- Returns `count`.
-- Index   pgjobs_messages_pkey
SELECT count(*) AS count
FROM pgjobs_messages AS message
WHERE message.job_id = %(job_id)s::bigint AND @is_unread(message)


-- steps/insert_message: store a message for an unfinished or a dead job, in the sender's transaction.
--
-- job_id   bigint
-- dead_tenant_id  bigint  the tenant of a job that find_dead_recipient has found; otherwise null
-- name     text    unique within the job
-- topic    text    the name that it was sent with
-- key      text    unique within the topic, or null
-- payload  text
-- limit    int     the most unread messages; concurrent senders can exceed it
--
-- The job's row is usually not locked, so that an open transaction doesn't hold up the job. There are two exceptions.
-- If the tenant is moving to another shard, the lock ensures that the move takes the message along, or that this
-- statement no longer finds the job. If the job could still be replaced, the lock ensures that its new arguments
-- don't get the message.
--
-- A message after the deadline of its wait is refused, even if no worker has noticed the timeout yet. For one that
-- races the deadline, the primary key decides: see close_message. That works only for a topic's first message, because
-- a worker can't know the primary keys of later ones. So those take an advisory lock: see wait_for_streams.
--
-- Returns whether the message `is_accepted` (false if it is late or a duplicate), and whether it was refused only
-- because the job `is_full`; no row if the job is not here.
-- Locks   the new row and that lock, until commit. Waits for an open transaction that has sent the same message.
--         In the two cases above, it first waits for a shared lock on the job's row.
-- Index   jobs_active_pkey, pgjobs_steps_pkey, pgjobs_messages_pkey
WITH job AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.tenant_id
    FROM jobs_active
    WHERE jobs_active.id = %(job_id)s::bigint
        AND %(dead_tenant_id)s::bigint IS NULL
        AND CASE
            WHEN jobs_active.started_at IS NULL AND @key_of(jobs_active) IS NOT NULL
                THEN EXISTS (SELECT FROM jobs_active AS held WHERE held.id = %(job_id)s::bigint FOR SHARE)
            WHEN EXISTS (SELECT FROM tenant_holds WHERE tenant_holds.tenant_id = jobs_active.tenant_id)
                THEN EXISTS (SELECT FROM jobs_active AS held WHERE held.id = %(job_id)s::bigint FOR KEY SHARE)
            ELSE true
        END
    UNION ALL
    SELECT %(job_id)s::bigint, %(dead_tenant_id)s::bigint WHERE %(dead_tenant_id)s::bigint IS NOT NULL
),
earlier AS MATERIALIZED (
    SELECT coalesce(max(message.position), 0) AS position,
        count(*) FILTER (WHERE message.name NOT IN (@read_messages(%(job_id)s::bigint))) >= %(limit)s::integer AS is_full,
        bool_or(message.name = %(name)s::text OR (message.topic, message.key) = (%(topic)s::text, %(key)s::text))
            IS TRUE AS is_duplicate
    FROM pgjobs_messages AS message
    WHERE message.job_id = %(job_id)s::bigint
),
-- A job at its limit of unread messages still accepts the first message for its current wait. Otherwise it could never
-- move on and read the others.
verdict AS MATERIALIZED (
    SELECT earlier.is_full AND NOT earlier.is_duplicate AND NOT EXISTS (
        SELECT FROM pgjobs_steps AS step
        WHERE step.job_id = %(job_id)s::bigint AND step.finished_at IS NULL AND @awaits(step, %(name)s::text)
    ) AS is_full
    FROM earlier
),
sent AS (
    INSERT INTO pgjobs_messages (job_id, tenant_id, sent_at, is_new, name, payload, topic, key, position, is_sent_to_dead)
    SELECT job.id, job.tenant_id, statement_timestamp(), true, %(name)s::text, %(payload)s::text,
        %(topic)s::text, %(key)s::text, earlier.position + 1, nullif(%(dead_tenant_id)s::bigint IS NOT NULL, false)
    FROM job, earlier, verdict
    WHERE NOT (verdict.is_full OR earlier.is_duplicate)
        AND NOT EXISTS (
            SELECT FROM pgjobs_steps AS step
            WHERE step.job_id = %(job_id)s::bigint
                AND step.name = %(topic)s::text
                AND step.topics IS NULL
                AND step.message IS NULL
                AND step.kind = 'receive'
                AND step.deadline <= statement_timestamp()
        )
    ON CONFLICT DO NOTHING
    RETURNING CASE
        WHEN %(name)s::text <> %(topic)s::text THEN pg_advisory_xact_lock_shared(@stream_lock(job_id, %(topic)s::text))
    END
)
SELECT EXISTS (SELECT FROM sent) AS is_accepted,
    verdict.is_full
FROM job, verdict
