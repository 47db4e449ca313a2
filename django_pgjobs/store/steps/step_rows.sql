-- steps/read_steps: read what the earlier attempts of a job have recorded.
--
-- job_id  bigint
--
-- Run take_cursor first, which waits for a step that an earlier attempt is committing.
--
-- Returns the fields of store.steps.step_rows.Step for each step, in the order in which they finished.
-- Index   pgjobs_steps_pkey, jobs_active_pkey
SELECT step.name,
    step.kind,
    step.position,
    step.awaited_id,
    step.timed_out,
    step.result,
    step.error,
    coalesce(step.retries, 0) AS retries,
    nullif(ARRAY(SELECT jsonb_array_elements_text(step.topics)), '{}') AS topics,
    step.message,
    step.deadline - statement_timestamp() AS time_left,
    step.finished_at IS NOT NULL AS has_ended,
    true AS is_stored,
    coalesce(
        step.started_generation = (SELECT job.generation FROM jobs_active AS job WHERE job.id = %(job_id)s::bigint), false
    ) AS is_started,
    step.stopped_early IS TRUE AS stopped_early,
    step.unreached_at IS NOT NULL AS is_unreached,
    step.replayed_as,
    step.deadline,
    step.is_parallel,
    step.saw_cancellation IS TRUE AND step.started_generation IS NOT NULL AS saw_cancellation,
    step.unsuccessful::text AS unsuccessful
FROM pgjobs_steps AS step
WHERE step.job_id = %(job_id)s::bigint
ORDER BY step.finished_at, step.position


-- steps/find_jobs_with_steps: find the jobs that have any step or wait.
--
-- ids  bigint[]
--
-- Returns `id` of each.
-- Index   pgjobs_steps_pkey
SELECT given.id
FROM unnest(%(ids)s::bigint[]) AS given (id)
CROSS JOIN LATERAL (SELECT FROM pgjobs_steps AS step WHERE step.job_id = given.id LIMIT 1) AS found


-- steps/save_step: record that a step has finished or failed, or that a wait is over.
--
-- job_id       bigint
-- fence_token  bigint    of the attempt
-- name         text
-- kind         text
-- position     int
-- duration     interval  how long the step ran
-- timed_out    boolean
-- result       text      null if the step is to run again
-- error        text
-- retries      int
-- backoff      interval  until its next try, or null
-- message      text      the message that a wait has received
-- unsuccessful  jsonb    the statuses that a wait for jobs has returned, apart from completed; otherwise null
--
-- The job's row in job_cursors does the fencing, as in save_cursor. The next attempt takes that row over before
-- it reads the steps, so it either waits for this transaction or makes this statement write nothing. A result
-- is never overwritten.
--
-- Returns `cancel_requested`, `has_failures` (see reset_attempts) and `keeps_snapshot` (see check_fence), or no
-- row if the lease is lost.
-- Locks   the rows of job_cursors and pgjobs_steps, until commit.
-- Index   jobs_active_pkey, job_cursors_pkey, pgjobs_steps_pkey
WITH job AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.fence_token,
        jobs_active.claims,
        jobs_active.cancel_requested,
        jobs_active.attempt > 1 OR jobs_active.losses > 0 AS has_failures
    FROM jobs_active
    WHERE jobs_active.id = %(job_id)s::bigint
        AND jobs_active.fence_token = %(fence_token)s::bigint
),
owned AS (@own_cursor()),
saved AS (
    INSERT INTO pgjobs_steps AS step (
        job_id, tenant_id, claim, name, kind, position, started_at, finished_at, timed_out, result, error, retries, deadline
    )
    SELECT job.id,
        job.tenant_id,
        job.claims,
        %(name)s::text,
        %(kind)s::text,
        %(position)s::integer,
        statement_timestamp() - %(duration)s::interval,
        statement_timestamp(),
        %(timed_out)s::boolean,
        %(result)s::text,
        %(error)s::text,
        %(retries)s::integer,
        statement_timestamp() + %(backoff)s::interval
    FROM job, owned
    ON CONFLICT (job_id, name) DO UPDATE
    SET claim = excluded.claim,
        finished_at = excluded.finished_at,
        timed_out = excluded.timed_out,
        is_watched = false,
        result = excluded.result,
        error = excluded.error,
        retries = excluded.retries,
        deadline = CASE step.kind WHEN 'step' THEN excluded.deadline ELSE step.deadline END,
        message = %(message)s::text,
        unsuccessful = %(unsuccessful)s::jsonb
    WHERE step.result IS NULL
        -- The attempt repeats a write whose response was lost.
        OR (step.claim, step.result) = (excluded.claim, excluded.result)
    RETURNING step.job_id
)
SELECT job.cancel_requested,
    job.has_failures,
    @keeps_snapshot() AS keeps_snapshot
FROM job, saved


-- steps/reset_attempts: make the running attempt the first one, because it has finished a step.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
--
-- A job that makes progress is not a poison pill either.
--
-- Returns `id`, or no row if the job's row is locked or the lease is lost.
-- Locks   the row of jobs_active, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET attempt = 1,
    losses = 0
WHERE jobs_active.id = (
        SELECT job.id
        FROM jobs_active AS job
        WHERE job.id = %(job_id)s::bigint
            AND job.fence_token = %(fence_token)s::bigint
        FOR NO KEY UPDATE SKIP LOCKED
    )
RETURNING jobs_active.id


-- steps/is_breaker_open: check whether a circuit breaker excuses the failure of a step, as end_attempts does for a job.
--
-- job_id   bigint
-- breaker  text    the job's circuit breaker, if that is a keyed one
--
-- Returns one boolean; no row if the job has finished.
-- Index   jobs_active_pkey
SELECT @is_breaker_open(job.job_name, %(breaker)s::text)
FROM jobs_active AS job
WHERE job.id = %(job_id)s::bigint


-- steps/wait_for_streams: wait for the open transactions that have sent a job a later message with one of these names.
--
-- job_id  bigint
-- topics  text[]
--
-- For the first message with a name, see close_message. The caller sets a lock timeout.
--
-- Returns nothing useful.
-- Locks   one advisory lock for each name, until commit: see stream_lock.
SELECT pg_advisory_xact_lock(@stream_lock(%(job_id)s::bigint, given.topic))
FROM unnest(%(topics)s::text[]) AS given (topic)


-- steps/close_message: refuse a message from now on, because its wait has timed out. An earlier message wins.
--
-- job_id       bigint
-- fence_token  bigint  of the attempt
-- name         text
--
-- Waits for an open transaction that has sent the message. The update changes nothing, but unlike DO NOTHING it
-- returns a row that was committed meanwhile.
--
-- Returns the `payload`, which is null after a timeout; no row if the lease is lost.
-- Locks   the row of pgjobs_messages, until commit.
-- Index   jobs_active_pkey, pgjobs_messages_pkey
INSERT INTO pgjobs_messages AS message (job_id, tenant_id, sent_at, is_new, name)
SELECT jobs_active.id,
    jobs_active.tenant_id,
    statement_timestamp(),
    false,
    %(name)s::text
FROM jobs_active
WHERE jobs_active.id = %(job_id)s::bigint
    AND jobs_active.fence_token = %(fence_token)s::bigint
ON CONFLICT (job_id, name) DO UPDATE
SET is_new = message.is_new
RETURNING message.payload


-- steps/check_awaited: check whether the job or batch that a job waits for is unfinished.
--
-- job_id      bigint  the waiting job
-- awaited_id  bigint
-- kind        text    job or batch
--
-- Returns `is_circular`: it is or contains the waiting job or one of its group. Null if nothing is unfinished.
-- Index   jobs_active_pkey, jobs_active_batch
WITH @awaited_jobs(%(kind)s::text, %(awaited_id)s::bigint)
SELECT bool_or(
    (unfinished.id = waiter.id OR (unfinished.tenant_id, unfinished.group_key) = (waiter.tenant_id, waiter.group_key)) IS TRUE
) AS is_circular
FROM unfinished
LEFT JOIN jobs_active AS waiter ON waiter.id = %(job_id)s::bigint


-- steps/read_awaited: read the outcome of the job, or of the members of the batch, that a job waits for.
--
-- awaited_id      bigint
-- kind            text    job or batch
-- max_bytes       bigint
-- large_bytes     bigint  a result of more than this is large
-- room_for_large  bigint  if the outcomes take more than this, the large results are left out
--
-- A batch includes the existing jobs that held the keys of its members, and the outcomes saved for deleted members.
--
-- Returns one row. `is_known`: the job or batch exists. `has_lost_jobs`: one was deleted without its status being
-- saved. `size`: of the outcomes. `outcomes`: a JSON array of [id, name, status, result, error]; null if unfinished or
-- too large. They are measured one by one, because building the array takes several times their size in memory.
-- `successor_id`: the job that has superseded the awaited job. If that is unknown, it counts as lost.
-- Index   jobs_active_pkey, jobs_active_batch, jobs_completed_pkey; jobs_completed_batch in every partition
WITH @awaited_jobs(%(kind)s::text, %(awaited_id)s::bigint),
finished AS MATERIALIZED (
    SELECT job.id, job.job_name, job.status, job.result, job.payload, job.meta, @end_columns(job)
    FROM @finished_rows(ARRAY(SELECT singles.id FROM singles)) AS job
),
superseded AS MATERIALIZED (
    SELECT job.cause_id AS successor_id
    FROM finished AS job
    WHERE %(kind)s::text = 'job' AND @was_superseded(job)
),
found AS MATERIALIZED (
    SELECT told.id, told.job_name, told.status, told.result, told.error_message, told.is_lost,
        %(kind)s::text = 'job' OR @is_reported_member(job) AS is_reported
    FROM finished AS job
    CROSS JOIN LATERAL @reported_outcome(job) AS told
    UNION ALL
    @member_outcomes((SELECT batch.id FROM batch))
),
reported AS MATERIALIZED (
    SELECT DISTINCT ON (found.id) found.id, found.job_name, found.status, found.result, found.error_message, found.is_lost,
        coalesce(octet_length(found.result::text), 0) AS result_size,
        octet_length(concat(found.id, found.job_name, found.status, found.error_message)) AS other_size
    FROM found
    WHERE found.is_reported
        AND NOT EXISTS (SELECT FROM unfinished)
),
-- Leave out large results instead of failing, because the workflow may need only the statuses.
ended AS MATERIALIZED (
    SELECT reported.id, reported.job_name, reported.status, reported.error_message,
        CASE
            WHEN reported.is_lost AND reported.status = 'completed' THEN '{"$unkept": "It was erased or deleted."}'
            WHEN reported.result_size > %(large_bytes)s::bigint
                AND sum(reported.result_size + reported.other_size) OVER () > %(room_for_large)s::bigint
            THEN '{"$unkept": "The wait had no room for its large results. Read this one from the job, with get_job()."}'
            ELSE reported.result
        END AS result
    FROM reported
),
measured AS MATERIALIZED (
    SELECT coalesce(sum(octet_length(concat(ended.id, ended.job_name, ended.status, ended.result, ended.error_message))), 0) AS size
    FROM ended
)
SELECT EXISTS (SELECT FROM batch) OR EXISTS (SELECT FROM unfinished) OR EXISTS (SELECT FROM ended) AS is_known,
    EXISTS (SELECT FROM superseded WHERE superseded.successor_id IS NULL)
        OR EXISTS (
            TABLE singles
            EXCEPT SELECT finished.id FROM finished
            EXCEPT SELECT found.id FROM found
            EXCEPT SELECT unfinished.id FROM unfinished
        ) AS has_lost_jobs,
    measured.size,
    CASE WHEN measured.size <= %(max_bytes)s::bigint AND NOT EXISTS (SELECT FROM unfinished) THEN (
        SELECT coalesce(
            jsonb_agg(
                jsonb_build_array(ended.id, ended.job_name, ended.status, ended.result, ended.error_message)
                ORDER BY ended.id
            ),
            '[]'
        )::text
        FROM ended
    ) END AS outcomes,
    (SELECT max(superseded.successor_id) FROM superseded) AS successor_id
FROM measured


-- steps/read_awaited_end: read when the job, or the last member of the batch, that a job waits for has finished.
--
-- awaited_id  bigint
-- kind        text    job or batch
--
-- Returns `ended_at`, which is null if none of them is in the history.
WITH @awaited_jobs(%(kind)s::text, %(awaited_id)s::bigint)
SELECT greatest(
    (SELECT max(job.completed_at) FROM @finished_jobs(ARRAY(SELECT singles.id FROM singles)) AS job),
    (SELECT max(member.completed_at) FROM pgjobs_read_members((SELECT batch.id FROM batch), with_successes => true) AS member)
) AS ended_at


-- steps/resume_jobs: make suspended jobs pending, because what they wait for has happened.
--
-- ids    bigint[]
-- names  text[]    the wait of each job, or the name of a message that it receives
--
-- A job is left alone unless its latest attempt was suspended at that wait.
--
-- Returns `queue_name` of each job that is now pending.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   pgjobs_steps_pkey, jobs_active_pkey
WITH locked AS MATERIALIZED (
    SELECT job.id
    FROM unnest(%(ids)s::bigint[], %(names)s::text[]) AS given (id, name)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = given.id
            AND (
                SELECT true
                FROM pgjobs_steps AS step
                WHERE @is_current_wait(step, jobs_active)
                    AND (step.name = given.name OR @is_resumed_by(step, given.name))
                LIMIT 1
            )
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
)
@resume(ARRAY(SELECT locked.id FROM locked))


-- steps/review_messages: find new messages whose job is still suspended, and mark the others as no longer new.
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


-- steps/review_waits: check whether the jobs and batches that jobs wait for have finished.
--
-- after  bigint  continue after this waiting job
-- limit  int     at least 1
--
-- A wait is no longer watched once its job has finished or was claimed again. An attempt that reaches it renews it.
--
-- Returns `job_id`, `name` and `is_awaited` (it is over: pass it to resume_jobs) of each wait that was examined.
-- Locks   pgjobs_steps rows, SKIP LOCKED, until commit.
-- Index   pgjobs_steps_watched, jobs_active_pkey, jobs_active_batch
WITH found AS MATERIALIZED (
    SELECT step.job_id,
        step.name,
        step.claim,
        step.awaited_id,
        step.claim = (SELECT job.claims FROM jobs_active AS job WHERE job.id = step.job_id) AS is_current
    FROM pgjobs_steps AS step
    WHERE step.is_watched
        AND step.job_id > %(after)s::bigint
    ORDER BY step.job_id
    LIMIT %(limit)s::integer
),
outdated AS MATERIALIZED (
    SELECT wait.ctid
    FROM found
    CROSS JOIN LATERAL (
        SELECT step.ctid
        FROM pgjobs_steps AS step
        WHERE step.job_id = found.job_id
            AND step.name = found.name
            AND step.claim = found.claim
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS wait
    WHERE found.is_current IS NOT TRUE
),
dropped AS (
    UPDATE pgjobs_steps
    SET is_watched = false
    WHERE pgjobs_steps.ctid = ANY (ARRAY(SELECT outdated.ctid FROM outdated))
)
SELECT found.job_id,
    found.name,
    @has_finished(found.awaited_id) AS is_awaited
FROM found
ORDER BY found.job_id


-- steps/rewind_steps: forget a step and all later ones, so that they run again.
--
-- job_id  bigint
-- name    text
--
-- The messages that those steps received are deleted too, and so are their timeouts: the job waits for new ones.
--
-- The chosen step and the unreached ones stay as steps without an outcome, so that a replay that misses them is noticed.
-- The others are deleted: one may undo an earlier step, and must not be expected on a path that succeeds.
--
-- Returns `name` of each step.
-- Locks   the rows, until commit.
-- Index   pgjobs_steps_pkey, pgjobs_messages_pkey
WITH steps AS MATERIALIZED (
    SELECT step.name,
        step.kind,
        step.position,
        step.finished_at,
        @message_of(step) AS message,
        step.kind = 'step' AND (step.name = chosen.name OR step.unreached_at IS NOT NULL) AS is_expected
    FROM pgjobs_steps AS chosen
    JOIN pgjobs_steps AS step ON step.job_id = chosen.job_id
        AND step.position >= chosen.position
    WHERE chosen.job_id = %(job_id)s::bigint
        AND chosen.name = %(name)s::text
),
deleted AS (
    DELETE FROM pgjobs_steps AS step
    USING steps
    WHERE step.job_id = %(job_id)s::bigint
        AND step.name = steps.name
        AND NOT steps.is_expected
),
reopened AS (
    UPDATE pgjobs_steps AS step
    SET claim = 0,
        finished_at = NULL,
        deadline = NULL,
        result = NULL,
        error = NULL,
        retries = NULL,
        started_generation = NULL,
        fatal_claim = NULL,
        stopped_early = NULL,
        is_unstorable = NULL,
        replayed_as = NULL,
        saw_cancellation = NULL
    FROM steps
    WHERE step.job_id = %(job_id)s::bigint
        AND step.name = steps.name
        AND steps.is_expected
),
-- Clear the checkpoint only if it was first saved after the step. An older one also covers work before the step, which
-- must not be repeated.
checkpoint AS (
    UPDATE job_cursors
    SET cursor = NULL
    WHERE job_cursors.job_id = %(job_id)s::bigint
        AND job_cursors.after_step >= (SELECT min(steps.position) FROM steps)
),
messages AS (
    DELETE FROM pgjobs_messages AS message
    USING steps
    WHERE message.job_id = %(job_id)s::bigint
        AND message.name = steps.message
        AND steps.kind = 'receive'
        AND (steps.finished_at IS NOT NULL OR message.payload IS NULL)
)
SELECT steps.name
FROM steps


-- steps/delete_steps: delete the steps, cursors, messages, output and keys of jobs whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Returns nothing.
-- Locks   their rows, until commit.
WITH dropped AS (
    SELECT job.id, job.tenant_id, job.job_name, @key_of(job) AS key
    FROM job_keys
    JOIN jobs_completed AS job ON job.id = job_keys.job_id
    WHERE @is_in_partition(job)
),
gone_keys AS MATERIALIZED (@delete_key_periods(dropped)),
gone_@PART AS (DELETE FROM @PART USING jobs_completed AS job WHERE job.id = @PART.job_id AND @is_in_partition(job))
SELECT
