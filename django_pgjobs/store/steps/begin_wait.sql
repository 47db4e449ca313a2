-- steps/begin_wait: record that an attempt has reached a wait. The first attempt to reach it sets the deadline.
--
-- job_id       bigint
-- fence_token  bigint    of the attempt; see save_step
-- name         text
-- kind         text      sleep, receive, job or batch
-- position     int
-- timeout      interval  null to wait forever, or until a time
-- until        timestamptz
-- topics       jsonb     the names of the messages that it waits for; null for its own name
-- awaited_id   bigint    the job or batch, or null
-- message      text      see store.steps.step_rows.Step.follow
-- is_parallel  boolean
-- is_watched   boolean   the awaited job or batch is on this shard, so maintenance can tell when it has finished
--
-- Returns `time_left` (null without a deadline), and the oldest unread `message` with its `payload`, if any; no row if
-- the lease is lost. For a receive, `unread_for` is the age of the newest unread message of any name. `ends_at` is when
-- the message was sent, or else the deadline.
-- Locks   the rows of job_cursors and pgjobs_steps, and those of new messages, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey, job_cursors_pkey, pgjobs_steps_pkey, pgjobs_messages_pkey
WITH job AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.fence_token,
        jobs_active.claims
    FROM jobs_active
    WHERE jobs_active.id = %(job_id)s::bigint
        AND jobs_active.fence_token = %(fence_token)s::bigint
),
owned AS (@own_cursor()),
saved AS (
    INSERT INTO pgjobs_steps AS step (
        job_id, tenant_id, claim, name, kind, position, started_at, deadline, awaited_id, is_watched, topics, message, is_parallel
    )
    SELECT job.id,
        job.tenant_id,
        job.claims,
        %(name)s::text,
        %(kind)s::text,
        %(position)s::integer,
        statement_timestamp(),
        coalesce(%(until)s::timestamptz, statement_timestamp() + %(timeout)s::interval),
        %(awaited_id)s::bigint,
        %(is_watched)s::boolean,
        %(topics)s::jsonb,
        %(message)s::text,
        %(is_parallel)s::boolean
    FROM job, owned
    ON CONFLICT (job_id, name) DO UPDATE
    SET claim = excluded.claim,
        finished_at = NULL,
        topics = excluded.topics,
        awaited_id = excluded.awaited_id,
        message = coalesce(step.message, excluded.message),
        is_watched = excluded.is_watched
    WHERE step.result IS NULL
    RETURNING step.deadline, step.kind, step.name, step.topics, step.message
),
-- This attempt sees the job's new messages, so mark them as no longer new: they need not resume the job. The exception
-- is a message that a parallel wait of this attempt has just missed.
seen AS MATERIALIZED (
    SELECT message.ctid
    FROM job, saved, pgjobs_messages AS message
    WHERE message.job_id = %(job_id)s::bigint
        AND message.is_new
        AND saved.kind = 'receive'
        AND NOT EXISTS (
            SELECT FROM pgjobs_steps AS other
            WHERE other.job_id = %(job_id)s::bigint
                AND other.claim = job.claims
                AND other.finished_at IS NULL
                AND @awaits(other, @topic_of(message))
        )
    FOR NO KEY UPDATE OF message SKIP LOCKED
),
marked AS (
    UPDATE pgjobs_messages
    SET is_new = false
    WHERE pgjobs_messages.ctid = ANY (ARRAY(SELECT seen.ctid FROM seen))
)
SELECT saved.deadline - statement_timestamp() AS time_left,
    oldest.name AS message,
    oldest.payload,
    coalesce(oldest.sent_at, saved.deadline) AS ends_at,
    (
        SELECT statement_timestamp() - max(message.sent_at)
        FROM pgjobs_messages AS message
        WHERE saved.kind = 'receive'
            AND message.job_id = %(job_id)s::bigint
            AND message.name NOT IN (@read_messages(%(job_id)s::bigint))
    ) AS unread_for
FROM saved
LEFT JOIN LATERAL (
    SELECT message.name, message.payload, message.sent_at
    FROM pgjobs_messages AS message
    WHERE message.job_id = %(job_id)s::bigint
        AND message.payload IS NOT NULL
        AND @awaits(saved, @topic_of(message))
        -- An earlier attempt may have taken a message that it could not decrypt.
        AND (message.name = saved.message OR message.name NOT IN (@read_messages(%(job_id)s::bigint)))
        -- A message counts by when it was sent, however late the job comes here.
        AND message.sent_at <= coalesce(saved.deadline, 'infinity')
    ORDER BY message.position NULLS FIRST, message.sent_at
    LIMIT 1
) AS oldest ON true
