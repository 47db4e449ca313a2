-- observe/list_expired_jobs: group recently expired jobs by queue and name, the largest group first.
--
-- since    timestamptz  only jobs that expired after this time
-- tenants  bigint[]     only these tenants; null for all
-- most     int          read only this many of the latest expired jobs
--
-- Returns one row per group; see ExpiredJobs for the columns.
-- Index   jobs_completed_fingerprint, in every partition
SELECT job.queue_name,
    job.job_name,
    count(*)::integer AS jobs,
    sum(count(*)) OVER () >= %(most)s::integer AS has_more,
    @tenants_of(job) AS tenants,
    coalesce(max(job.cause_gate), '') AS gate,
    statement_timestamp() - min(job.completed_at) AS first_age,
    statement_timestamp() - max(job.completed_at) AS last_age,
    bool_or(job.group_key IS NOT NULL) AS is_grouped
FROM (
    SELECT ended.queue_name, ended.job_name, ended.tenant_id, ended.group_key, ended.completed_at, @end_columns(ended)
    FROM jobs_completed AS ended
    WHERE ended.fingerprint = @expired()
        AND ended.status = 'cancelled'
        AND ended.completed_at > %(since)s::timestamptz
        AND @is_of_tenants(ended)
    ORDER BY ended.id DESC
    LIMIT %(most)s::integer
) AS job
GROUP BY job.queue_name, job.job_name
ORDER BY count(*) DESC, job.job_name


-- observe/list_cancelled_dependents: group the jobs that were cancelled because a parent job or batch did not succeed.
--
-- since  timestamptz  only jobs that finished after this time
-- most   int          read only this many of the latest cancelled jobs
--
-- Returns one row per job name and parent; see CancelledDependents for the columns.
-- Index   jobs_completed_unsuccessful, in every partition
WITH cancelled AS MATERIALIZED (
    SELECT job.id, job.job_name, @end_columns(job)
    FROM jobs_completed AS job
    WHERE job.status = 'cancelled'
        AND job.completed_at > %(since)s::timestamptz
    ORDER BY job.id DESC
    LIMIT %(most)s::integer
)
SELECT cancelled.job_name,
    @failed_parent(cancelled) AS parent_id,
    count(*)::integer AS jobs,
    (SELECT count(*) FROM cancelled) >= %(most)s::integer AS has_more,
    min(cancelled.id) AS job_id
FROM cancelled
WHERE @is_cancelled_by_parents(cancelled)
    AND NOT @is_unneeded(cancelled)
GROUP BY cancelled.job_name, parent_id
ORDER BY job_id


-- observe/list_failed_parents: find the job that made each parent fail, and so on up the chain.
--
-- ids    bigint[]     jobs and batches, which take their ids from one sequence
-- since  timestamptz  only jobs that finished after this time
-- most   int          maximum number of rows
--
-- Returns one row per parent that has such a job; see FailedParent for the columns.
-- Index   jobs_completed_pkey, in every partition, and pgjobs_steps_pkey
WITH RECURSIVE chain AS (
    SELECT NULL::bigint AS id, NULL::bigint AS job_id, '' AS job_name, '' AS queue_name, false AS is_dead,
        '' AS fingerprint, asked.id AS parent_id, false AS repeats_failure
    FROM unnest(%(ids)s::bigint[]) AS asked (id)
    UNION
    SELECT chain.parent_id, job.id, job.job_name, job.queue_name, job.status = 'dead',
        coalesce(job.fingerprint, ''), @failed_parent(job), @repeats_failure(job)
    FROM chain
    CROSS JOIN LATERAL (
        SELECT ended.id, ended.job_name, ended.queue_name, ended.status, ended.claims, @end_columns(ended)
        FROM jobs_completed AS ended
        WHERE ended.completed_at > %(since)s::timestamptz
            AND @has_failed(ended)
            AND ended.id = coalesce((
                SELECT member.id
                FROM jobs_completed AS member
                WHERE member.batch_id = chain.parent_id AND member.completed_at > %(since)s::timestamptz AND @has_failed(member)
                ORDER BY member.id
                LIMIT 1
            ), chain.parent_id)
        LIMIT 1
    ) AS job
)
SELECT chain.id, chain.job_id, chain.job_name, chain.queue_name, chain.is_dead, chain.fingerprint, chain.parent_id, chain.repeats_failure
FROM chain
WHERE chain.id IS NOT NULL
LIMIT %(most)s::integer


-- observe/find_earliest_start: find how far back list_snoozing_jobs must read, so that it can skip older partitions.
--
-- snoozes  int  as for list_snoozing_jobs
-- walked   int
--
-- Returns `started_at`, which is null if no job has been claimed often enough.
-- Index   jobs_active_pkey, jobs_active_waiting
SELECT min(job.started_at) AS started_at FROM (@oldest_and_next_jobs()) AS job WHERE job.claims >= %(snoozes)s::integer


-- observe/list_snoozing_jobs: group the jobs that keep snoozing without finishing a step or saving a cursor.
--
-- snoozes  int          at least this many, among twice as many of the latest attempts
-- walked   int          examine this many of the oldest jobs, and of those that are due next
-- since    timestamptz  compare with the jobs that completed after this time
-- started  timestamptz  from find_earliest_start
-- target   interval     the target of a queue that sets none
--
-- The status doesn't matter, because a job with a short snooze is often pending or running.
--
-- Returns one row per job name and queue; see SnoozingJobs for the columns.
-- Index   jobs_active_pkey, jobs_active_waiting
WITH examined AS MATERIALIZED (@oldest_and_next_jobs())
SELECT job.job_name,
    array_agg(job.id ORDER BY progress.at) AS ids,
    (SELECT count(*) FROM examined) >= %(walked)s::integer AS has_more,
    max(latest.at - progress.at) AS age,
    coalesce((SELECT config.target FROM queue_config AS config WHERE config.queue_name = job.queue_name), %(target)s::interval) AS target,
    (
        SELECT coalesce(max(last.completed_at - last.started_at) FILTER (WHERE last.status = 'completed'), interval '0')
        FROM @latest_ends(job.job_name, 100) AS last
    ) AS longest
FROM examined AS job
CROSS JOIN LATERAL (
    SELECT greatest(job.started_at, max(step.finished_at)) AS at,
        -- A wait for a job on another shard snoozes once a minute, so leave out the jobs that are in a wait.
        bool_or(step.kind <> 'step' AND step.finished_at IS NULL AND step.claim >= job.claims - 1) AS is_waiting
    FROM pgjobs_steps AS step
    WHERE step.job_id = job.id
) AS progress
CROSS JOIN LATERAL (
    SELECT count(*) AS snoozes, max(attempt.finished_at) AS at
    FROM (
        SELECT earlier.outcome, earlier.fence_token, earlier.finished_at
        FROM job_attempts AS earlier
        WHERE earlier.job_id = job.id AND earlier.finished_at > progress.at AND earlier.finished_at > %(started)s::timestamptz
        ORDER BY earlier.claim DESC
        LIMIT 2 * %(snoozes)s::integer
    ) AS attempt
    WHERE attempt.outcome = 'snoozed'
        AND attempt.fence_token > coalesce((SELECT saved.fence_token FROM job_cursors AS saved WHERE saved.job_id = job.id), 0)
) AS latest
WHERE job.claims >= %(snoozes)s::integer
    AND job.started_at IS NOT NULL
    AND progress.is_waiting IS NOT TRUE
    AND latest.snoozes >= %(snoozes)s::integer
GROUP BY job.job_name, job.queue_name
ORDER BY age DESC


-- observe/list_interrupted_jobs: group the jobs that workers keep requeuing without counting an attempt, as in a shutdown.
--
-- times   int  at least this often since the job last finished a step, saved a cursor or snoozed
-- walked  int  examine this many of the oldest jobs, and of those that are due next
--
-- Returns one row per job name; see InterruptedJobs for the columns.
-- Index   jobs_active_pkey, jobs_active_waiting
WITH examined AS MATERIALIZED (@oldest_and_next_jobs())
SELECT job.job_name,
    array_agg(job.id ORDER BY job.id) AS ids,
    (SELECT count(*) FROM examined) >= %(walked)s::integer AS has_more
FROM examined AS job
WHERE job.claims >= %(times)s::integer
    AND (SELECT (own.meta #>> '{outages,requeued}')::integer FROM jobs_active AS own WHERE own.id = job.id) >= %(times)s::integer
GROUP BY job.job_name
ORDER BY job.job_name


-- observe/list_denied_jobs: group the jobs whose latest attempt got no connection or no process, the latest group first.
--
-- errors  text[]       the error classes of such attempts
-- walked  int          examine this many of the oldest jobs, and of those that are due next
-- since   timestamptz  only attempts and jobs that finished after this time
-- lull    interval     leave out a group that has had no denial for this long, and a job that has been running this long
-- target  interval     the target of a queue that sets none
--
-- Returns one row per job name, queue and error; see DeniedJobs for the columns.
-- Index   jobs_active_pkey, jobs_active_waiting, job_attempts_pkey
WITH examined AS MATERIALIZED (@oldest_and_next_jobs()),
denied AS MATERIALIZED (
    SELECT job.id, job.job_name, job.queue_name, latest.error_class, latest.finished_at AS last_at
    FROM examined AS job
    CROSS JOIN LATERAL (
        SELECT attempt.error_class, attempt.finished_at
        FROM job_attempts AS attempt
        WHERE attempt.job_id = job.id AND attempt.finished_at > %(since)s::timestamptz
        ORDER BY attempt.claim DESC
        LIMIT 1
    ) AS latest
    WHERE job.claims > 0
        AND latest.error_class = ANY (%(errors)s::text[])
        AND (SELECT own.locked_at < statement_timestamp() - %(lull)s::interval FROM jobs_active AS own WHERE own.id = job.id) IS NOT TRUE
),
alike AS (
    SELECT denied.job_name,
        denied.queue_name,
        denied.error_class,
        array_agg(denied.id ORDER BY streak.first_at, denied.id) AS ids,
        sum(streak.denials)::integer AS denials,
        min(streak.first_at) AS first_at,
        max(denied.last_at) AS last_at,
        max(denied.last_at - streak.first_at) AS longest
    FROM denied
    CROSS JOIN LATERAL (
        SELECT count(*) AS denials, min(recent.finished_at) AS first_at
        FROM (
            SELECT attempt.finished_at,
                bool_and(coalesce(attempt.error_class = ANY (%(errors)s::text[]), false)) OVER (ORDER BY attempt.claim DESC) AS is_in_streak
            FROM job_attempts AS attempt
            WHERE attempt.job_id = denied.id AND attempt.finished_at > %(since)s::timestamptz
            ORDER BY attempt.claim DESC
            -- The delays grow with each denial, so 20 attempts span more than half of the default target.
            LIMIT 20
        ) AS recent
        WHERE recent.is_in_streak
    ) AS streak
    GROUP BY denied.job_name, denied.queue_name, denied.error_class
)
SELECT alike.job_name,
    alike.queue_name,
    alike.error_class,
    alike.ids,
    (SELECT count(*) FROM examined) >= %(walked)s::integer AS has_more,
    statement_timestamp() - alike.last_at AS last_age,
    alike.denials,
    greatest(alike.longest, alike.last_at - greatest(alike.first_at, success.at)) AS span,
    coalesce((SELECT config.target FROM queue_config AS config WHERE config.queue_name = alike.queue_name), %(target)s::interval) AS target
FROM alike
CROSS JOIN LATERAL (
    SELECT max(last.completed_at) FILTER (WHERE last.status = 'completed') AS at
    FROM @latest_ends(alike.job_name, 100) AS last
) AS success
WHERE alike.last_at > statement_timestamp() - %(lull)s::interval
ORDER BY alike.last_at DESC


-- observe/list_long_waits: list the workflows that have waited for a job or a batch for over half of their queue's target.
--
-- walked  int       examine the waits of the oldest workflows, up to this number
-- target  interval  the target of a queue that sets none
--
-- Returns one row per wait; see LongWait for the columns.
-- Index   jobs_active_pkey
SELECT wait.job_id,
    CASE wait.kind WHEN 'batch' THEN @BATCH_GATE ELSE @JOB_GATE END || wait.awaited_id AS gate
FROM (
    SELECT step.job_id, step.kind, step.awaited_id, step.claim, step.started_at, step.finished_at
    FROM pgjobs_steps AS step
    WHERE step.is_watched
    ORDER BY step.job_id
    LIMIT %(walked)s::integer
) AS wait
CROSS JOIN LATERAL (SELECT waiter.queue_name FROM jobs_active AS waiter WHERE @is_current_wait(wait, waiter) LIMIT 1) AS job
LEFT JOIN queue_config ON queue_config.queue_name = job.queue_name
WHERE statement_timestamp() - wait.started_at > coalesce(queue_config.target, %(target)s::interval) / 2


-- observe/list_dead_recipients: count the dead jobs that have unread messages, by name.
--
-- since  timestamptz  only those that have died, or got a message while dead, since then
-- limit  int          examine this many of each
--
-- Returns one row per name; see DeadRecipients for the columns.
-- Index   jobs_completed_unsuccessful, pgjobs_messages_sent_to_dead, pgjobs_messages_pkey
WITH candidates AS MATERIALIZED (
    (
        SELECT job.id
        FROM jobs_completed AS job
        WHERE job.status = 'dead' AND job.completed_at >= %(since)s::timestamptz
        ORDER BY job.id DESC
        LIMIT %(limit)s::integer
    )
    UNION
    (
        SELECT message.job_id
        FROM pgjobs_messages AS message
        WHERE message.is_sent_to_dead AND message.sent_at >= %(since)s::timestamptz
        ORDER BY message.sent_at DESC
        LIMIT %(limit)s::integer
    )
)
SELECT job.job_name, min(job.id) AS job_id, count(*) AS count
FROM @finished_rows(ARRAY(
    SELECT candidates.id
    FROM candidates
    WHERE (SELECT true FROM pgjobs_messages AS message WHERE message.job_id = candidates.id AND @is_unread(message) LIMIT 1)
)) AS job
WHERE job.status = 'dead' AND NOT @is_offboarded(job)
GROUP BY job.job_name
ORDER BY job.job_name


-- observe/list_unread_messages: list the messages that have been unread for over half of the target, while their job waits for one.
--
-- walked  int       examine this many jobs with messages, oldest first
-- limit   int       maximum number of rows
-- target  interval  the target of a queue that sets none
--
-- Returns one row per wait and message; see UnreadMessage for the columns.
-- Index   jobs_active_pkey

-- Loose index scan of both tables in turn, which skips the messages of finished jobs and the jobs without messages.
WITH RECURSIVE recipients AS (
    SELECT 0::bigint AS id, 0 AS step
    UNION ALL
    SELECT next.job_id, recipients.step + 1
    FROM recipients
    CROSS JOIN LATERAL @next_value(jobs_active, id, recipients.id) AS unfinished
    CROSS JOIN LATERAL @next_value(pgjobs_messages, job_id, unfinished.id - 1) AS next
    WHERE recipients.step < %(walked)s::integer
)
SELECT recipients.id AS job_id, unread.job_name, unread.sent_as, unread.topics, unread.age
FROM recipients
CROSS JOIN LATERAL (
    SELECT job.job_name,
        job.queue_name,
        @topic_of(message) AS sent_as,
        ARRAY(SELECT jsonb_array_elements_text(coalesce(wait.topics, jsonb_build_array(wait.name)))) AS topics,
        statement_timestamp() - greatest(message.sent_at, wait.started_at) AS age
    FROM jobs_active AS job
    JOIN pgjobs_steps AS wait ON @is_current_wait(wait, job) AND wait.kind = 'receive'
    JOIN pgjobs_messages AS message ON message.job_id = job.id
    WHERE job.id = recipients.id
        AND message.name NOT IN (
            @read_messages(recipients.id)
        )
    LIMIT 20
) AS unread
LEFT JOIN queue_config ON queue_config.queue_name = unread.queue_name
WHERE unread.age > coalesce(queue_config.target, %(target)s::interval) / 2
LIMIT %(limit)s::integer
