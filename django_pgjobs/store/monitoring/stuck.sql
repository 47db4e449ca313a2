-- observe/list_blocked_jobs: group the blocked jobs that are due by gate and queue, and compare their wait with the target.
--
-- gates_each  int       visit this many gates of each limit and breaker, and of each other kind of gate
-- most        int       read about this many jobs in all, and at least five at each gate
-- target      interval  the target of a queue that sets none
-- tenants     bigint[]  only these tenants; null for all
--
-- Returns one row per gate and queue, the longest wait first; see BlockedJobs for the columns.
-- Index   jobs_active_lines, jobs_active_held_by, jobs_active_pkey

-- Loose index scan. A family is the gates of one limit or breaker, or all gates of another kind. After `gates_each`
-- gates of a family, the scan jumps to the next one, so that a million groups can't hide a limit.
WITH RECURSIVE walk AS (
    SELECT ''::text COLLATE "C" AS gate,
        ''::text COLLATE "C" AS family_end,
        0 AS step
    UNION ALL
    SELECT next.held_by,
        next.family_end,
        CASE WHEN next.family_end = walk.family_end THEN walk.step + 1 ELSE 1 END
    FROM walk
    CROSS JOIN LATERAL (
        SELECT jobs_active.held_by,
            CASE
                WHEN @gate_prefix(jobs_active.held_by) NOT IN (@LIMIT_GATE, @BREAKER_GATE) THEN @end_of_gates(@gate_prefix(jobs_active.held_by))
                WHEN strpos(jobs_active.held_by, '/') > 0 THEN split_part(jobs_active.held_by, '/', 1) || '0'
                ELSE jobs_active.held_by
            END AS family_end
        FROM jobs_active
        WHERE jobs_active.held_by > CASE
                WHEN walk.step = 0 OR mod(walk.step, %(gates_each)s::integer) > 0 THEN walk.gate
                -- A paused tenant's keys must not hide the other tenants. So the first two jumps within a limit go
                -- only to the next tenant.
                WHEN starts_with(walk.gate, @LIMIT_GATE) AND walk.step < 3 * %(gates_each)s::integer
                THEN coalesce(substring(walk.gate FROM '^([^/]*/tenant -?[0-9]+),') || '-', walk.family_end)
                ELSE walk.family_end
            END
        ORDER BY jobs_active.held_by, jobs_active.tenant_id
        LIMIT 1
    ) AS next
),
gates AS MATERIALIZED (
    SELECT walk.gate FROM walk WHERE walk.step > 0
    UNION
    -- Stuck jobs become the oldest in the table, which reveals gates that the walk has jumped over.
    SELECT oldest.held_by
    FROM (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE EXISTS (SELECT FROM walk WHERE walk.step >= %(gates_each)s::integer)
        ORDER BY jobs_active.id
        LIMIT %(gates_each)s::integer
    ) AS oldest
    WHERE oldest.held_by IS NOT NULL
),
share AS MATERIALIZED (
    SELECT greatest(5, %(most)s::integer / greatest(1, count(*))) AS jobs
    FROM gates
),
sampled AS (
    SELECT CASE
            WHEN first.job_name = ahead.job_name AND (first.tenant_id = ahead.tenant_id OR @is_shared_limit(ahead.held_by))
            THEN ahead.held_by
            ELSE gates.gate
        END AS gate,
        first.id,
        first.queue_name,
        first.tenant_id,
        first.scheduled_at,
        first.meta,
        count(*) OVER (PARTITION BY gates.gate) AS read
    FROM gates
    -- If the first job of a key's backlog waits for a wider limit, report that limit as the cause, although the backlog
    -- is blocked at the key's limit.
    LEFT JOIN LATERAL (
        @tickets_at_wider_limits(gates.gate)
            AND ticket.expires_at < statement_timestamp()
        LIMIT 1
    ) AS ahead ON true
    CROSS JOIN LATERAL (
        -- In this order, the jobs that were enqueued first come first, whatever their tenant and priority.
        SELECT jobs_active.id, jobs_active.job_name, jobs_active.queue_name, jobs_active.tenant_id, jobs_active.scheduled_at,
            jobs_active.meta
        FROM jobs_active
        WHERE jobs_active.held_by = gates.gate
        ORDER BY jobs_active.max_attempts = 1, jobs_active.claims, jobs_active.id
        LIMIT (SELECT share.jobs FROM share)
    ) AS first
)
SELECT job.gate,
    job.queue_name,
    count(*)::integer AS jobs,
    max(job.read) >= (SELECT share.jobs FROM share) AS has_more,
    array_agg(DISTINCT job.tenant_id) AS tenant_ids,
    min(job.id) AS job_id,
    statement_timestamp() - min(job.scheduled_at) AS age,
    coalesce(queue_config.target, %(target)s::interval) AS target
FROM sampled AS job
LEFT JOIN queue_config ON queue_config.queue_name = job.queue_name
WHERE job.scheduled_at <= statement_timestamp()
    AND @is_of_tenants(job)
    AND NOT (starts_with(job.gate, @GROUP_GATE) AND @is_customers_matter(job))
GROUP BY job.gate, job.queue_name, queue_config.target
ORDER BY age DESC, job.gate


-- observe/list_blockers: list the unfinished jobs that keep gates closed.
--
-- gates   text[]    values of held_by, without duplicates
-- most    int       maximum number of jobs per gate
-- target  interval  the target of a queue that sets none
--
-- These are the jobs that hold a limit's permits, a group's first job, a parent, or a batch's first members.
--
-- Returns one row per gate and job; see Blocker for the columns.
-- Index   jobs_active_pkey, jobs_active_batch, pgjobs_steps_pkey
SELECT asked.gate,
    job.id,
    job.job_name,
    job.queue_name,
    @reported_status(job)::text AS status,
    job.held_by,
    job.locked_by,
    coalesce(
        statement_timestamp() - greatest(job.started_at, steps.finished_at)
            > coalesce(queue_config.target, %(target)s::interval) / 2,
        false
    ) AND NOT @is_waiting(job) AS has_lingered,
    job.tenant_id
FROM unnest(%(gates)s::text[]) AS asked (gate)
CROSS JOIN LATERAL (
    SELECT CASE WHEN @is_parent_gate(asked.gate) THEN @parent_of_gate(asked.gate) END AS id
) AS parent
CROSS JOIN LATERAL (
    (
        SELECT job_seats.job_id
        FROM job_seats
        WHERE job_seats.gate = asked.gate
            AND job_seats.fence_token = @token_of(job_seats.job_id)
        ORDER BY job_seats.fence_token
        LIMIT %(most)s::integer
    )
    UNION ALL
    SELECT next.job_id
    FROM pgjobs_next_of_group(asked.gate) AS next
    UNION ALL
    SELECT parent.id
    WHERE starts_with(asked.gate, @JOB_GATE)
    UNION ALL
    (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.batch_id = parent.id
            AND starts_with(asked.gate, @BATCH_GATE)
        ORDER BY jobs_active.batch_id, jobs_active.id
        LIMIT %(most)s::integer
    )
) AS found
CROSS JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.job_name,
        jobs_active.queue_name,
        jobs_active.status,
        jobs_active.held_by,
        jobs_active.locked_by,
        jobs_active.tenant_id,
        jobs_active.started_at,
        jobs_active.claims
    FROM jobs_active
    WHERE jobs_active.id = found.job_id
    LIMIT 1
) AS job
CROSS JOIN LATERAL (
    SELECT max(step.finished_at) AS finished_at
    FROM pgjobs_steps AS step
    WHERE step.job_id = job.id
        AND @is_progress(step)
) AS steps
LEFT JOIN queue_config ON queue_config.queue_name = job.queue_name


-- observe/list_limit_rules: list what limits allow, with the operator's overrides.
--
-- names  text[]  'NAME' or 'NAME/KEY'
--
-- Returns one row for each whose limit exists; see LimitRule for the columns.
SELECT coalesce(rule.name, schedule.name, '#' || wanted.id) AS name,
    rule.concurrency,
    rule.per_period,
    rule.period,
    asked.gate,
    rule.has_override,
    rule.is_key_paused,
    @is_key_capped(rule) AS is_key_capped
FROM (SELECT @LIMIT_GATE || unnest(%(names)s::text[]) AS gate) AS asked
CROSS JOIN LATERAL @limit_rule(asked.gate) AS rule
CROSS JOIN LATERAL (
    SELECT CASE WHEN starts_with(asked.gate, @SCHEDULE_GATE) THEN split_part(asked.gate, ',', 2)::bigint END AS id
) AS wanted
LEFT JOIN LATERAL (SELECT cron_schedules.name FROM cron_schedules WHERE cron_schedules.id = wanted.id LIMIT 1) AS schedule ON true


-- observe/list_long_runs: list the running jobs that may be hung, the longest running first.
--
-- target  interval  the target of a queue that sets none
-- limit   int       at least 1
-- prefix  text      as for find_lock_holder
-- waited  interval  as for find_lock_holder
--
-- A job is listed once it has run for half of its queue's target or of the default target, whichever is less.
--
-- Returns one row per job; see LongRun for the columns.
-- Index   jobs_active_running, job_cursors_pkey, pgjobs_steps_pkey
WITH waits AS MATERIALIZED @lock_waits(%(prefix)s::text, %(waited)s::interval)
SELECT job.id,
    job.job_name,
    job.queue_name,
    job.tenant_id,
    job.locked_by AS worker_id,
    coalesce(job_workers.release, '') AS release,
    job.progress IS NOT NULL AS has_progress,
    statement_timestamp() - job.locked_at AS age,
    statement_timestamp() - greatest(
        job.locked_at,
        job.advanced_at,
        (SELECT saved.saved_at FROM job_cursors AS saved WHERE saved.job_id = job.id),
        (SELECT max(step.finished_at) FROM pgjobs_steps AS step WHERE step.job_id = job.id)
    ) AS idle_for,
    coalesce(queue_config.target, %(target)s::interval) AS target,
    count(*) OVER () > %(limit)s::integer AS has_more,
    waits.pid AS holder_pid,
    coalesce(waits.application, '') AS holder_application,
    waits.open_for AS holder_open_for,
    waits.holder_id AS holder_job_id,
    coalesce(waits.holder_name, '') AS holder_job_name
FROM jobs_active AS job
LEFT JOIN waits ON waits.job_id = job.id::text
LEFT JOIN queue_config ON queue_config.queue_name = job.queue_name
LEFT JOIN job_workers ON job_workers.worker_id = job.locked_by
WHERE @is_running(job)
    AND statement_timestamp() - job.locked_at > least(queue_config.target, %(target)s::interval) / 2
ORDER BY job.locked_at, job.id
LIMIT %(limit)s::integer


-- observe/list_gate_errors: list the recent errors of the jobs that are blocked at gates.
--
-- gates  text[]       values of held_by
-- since  timestamptz  only attempts that finished after this time
-- most   int          read this many jobs at each gate, the most claimed first, and this many attempts of each
--
-- Returns the latest attempt for each gate and fingerprint; see GateError for the columns.
-- Index   jobs_active_held_by, job_attempts_pkey
SELECT DISTINCT ON (asked.gate, attempt.fingerprint) asked.gate,
    attempt.fingerprint,
    attempt.error_class,
    coalesce(substr(attempt.error_message, 1, 300), '') AS message,
    attempt.release,
    statement_timestamp() - attempt.finished_at AS last_age
FROM unnest(%(gates)s::text[]) AS asked (gate)
CROSS JOIN LATERAL (
    SELECT jobs_active.id
    FROM jobs_active
    WHERE jobs_active.held_by = asked.gate
    ORDER BY jobs_active.max_attempts = 1 DESC, jobs_active.claims DESC, jobs_active.id DESC
    LIMIT %(most)s::integer
) AS job
CROSS JOIN LATERAL (
    SELECT job_attempts.fingerprint, job_attempts.error_class, job_attempts.error_message, job_attempts.release, job_attempts.finished_at
    FROM job_attempts
    WHERE job_attempts.job_id = job.id
        AND job_attempts.finished_at > %(since)s::timestamptz
    ORDER BY job_attempts.claim DESC
    LIMIT %(most)s::integer
) AS attempt
WHERE attempt.fingerprint IS NOT NULL
ORDER BY asked.gate, attempt.fingerprint, attempt.finished_at DESC


-- observe/list_failures: group recent failed attempts by error and job name, with the jobs that are still being retried.
--
-- since     timestamptz  only attempts that finished after this time
-- most      int          read only this many of each error's latest attempts
-- limit     int          maximum number of errors
-- target    interval     the target of a queue that sets none
-- tenants   bigint[]     only these tenants' attempts; null for all
-- examined  int          look for these tenants' attempts among this many of each error's latest attempts
--
-- Returns one row per error and job name; see Failures for the columns.
-- Index   job_attempts_fingerprint, jobs_completed_job, in every partition, jobs_active_pkey and pgjobs_steps_pkey

-- Loose index scan: from each fingerprint to the next.
WITH RECURSIVE kinds AS (
    SELECT '' AS fingerprint, 0 AS step
    UNION ALL
    SELECT next.fingerprint, kinds.step + 1
    FROM kinds
    CROSS JOIN LATERAL @next_value_if(job_attempts, fingerprint, kinds.fingerprint, job_attempts.finished_at > %(since)s::timestamptz) AS next
    WHERE kinds.step < %(limit)s::integer
),
grouped AS MATERIALIZED (
    SELECT kinds.fingerprint,
        attempt.job_name,
        max(attempt.finished_at) AS last_at,
        array_agg(attempt.finished_at) AS times,
        count(job.id)::integer AS jobs,
        sum(count(*)) OVER (PARTITION BY kinds.fingerprint) >= %(most)s::integer AS has_more,
        @tenants_of(job) AS tenants,
        coalesce(max(job.attempts), 0) AS attempts,
        count(job.id) FILTER (WHERE attempt.outcome = 'snoozed')::integer AS in_steps,
        min(job.started_at) AS started_at,
        min(job.queue_name) AS queue_name
    FROM kinds
    CROSS JOIN LATERAL (
        SELECT latest.job_id, latest.job_name, latest.generation, latest.claim, latest.attempt, latest.outcome, latest.finished_at
        FROM (
            SELECT job_attempts.job_id,
                job_attempts.tenant_id,
                job_attempts.job_name,
                job_attempts.generation,
                job_attempts.claim,
                job_attempts.attempt,
                job_attempts.outcome,
                job_attempts.finished_at
            FROM job_attempts
            WHERE job_attempts.fingerprint = kinds.fingerprint
                AND job_attempts.finished_at > %(since)s::timestamptz
            ORDER BY job_attempts.finished_at DESC
            -- The subquery hides the value from the planner, which would sort a whole day's attempts per group.
            LIMIT (SELECT %(examined)s::integer)
        ) AS latest
        WHERE @is_of_tenants(latest)
        ORDER BY latest.finished_at DESC
        LIMIT (SELECT %(most)s::integer)
    ) AS attempt
    -- A job counts for the error of its latest failure only.
    LEFT JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.tenant_id,
            greatest(jobs_active.started_at, steps.finished_at) AS started_at,
            CASE WHEN attempt.outcome = 'snoozed' THEN steps.retries ELSE attempt.attempt END AS attempts,
            jobs_active.queue_name
        FROM jobs_active
        -- A finished step resets the job's attempts, so only later failures count.
        CROSS JOIN LATERAL (
            SELECT max(step.finished_at) FILTER (WHERE @is_progress(step)) AS finished_at,
                max(step.retries) FILTER (WHERE step.result IS NULL) AS retries,
                max(step.claim) FILTER (WHERE step.result IS NULL AND step.error IS NOT NULL) AS failed_claim
            FROM pgjobs_steps AS step
            WHERE step.job_id = jobs_active.id
        ) AS steps
        WHERE jobs_active.id = attempt.job_id
            AND jobs_active.generation = attempt.generation
            AND NOT @is_customers_matter(jobs_active)
            AND CASE
                -- A step's own retry is stored as a snooze with a fingerprint, and uses none of the job's attempts.
                WHEN attempt.outcome = 'snoozed' THEN attempt.claim = steps.failed_claim
                    AND attempt.claim = jobs_active.claims - (jobs_active.status = 'running')::integer
                ELSE attempt.outcome IN ('failed', 'timeout', 'lost')
                    AND attempt.finished_at >= coalesce(steps.finished_at, '-infinity')
                    AND jobs_active.attempt - (jobs_active.status = 'running')::integer = attempt.attempt
                    AND jobs_active.status <> 'retryable'
            END
        LIMIT 1
    ) AS job ON true
    GROUP BY kinds.fingerprint, attempt.job_name
)
SELECT grouped.fingerprint,
    grouped.job_name,
    newest.error_class,
    coalesce(substr(newest.error_message, 1, 300), '') AS message,
    newest.release,
    grouped.jobs,
    grouped.has_more OR (%(tenants)s::bigint[] IS NOT NULL AND grouped.jobs > 0 AND EXISTS (
        SELECT
        FROM job_attempts
        WHERE job_attempts.fingerprint = grouped.fingerprint
            AND job_attempts.finished_at > %(since)s::timestamptz
        ORDER BY job_attempts.finished_at DESC
        OFFSET (SELECT %(examined)s::integer)
    )) AS has_more,
    grouped.tenants,
    grouped.attempts,
    (SELECT count(*) FROM unnest(grouped.times) AS failed (at) WHERE failed.at > coalesce(success.at, '-infinity'))::integer AS streak,
    statement_timestamp() - grouped.last_at AS last_age,
    coalesce(statement_timestamp() - grouped.started_at, interval '0') AS age,
    statement_timestamp() - success.at AS success_age,
    coalesce(queue_config.target, %(target)s::interval) AS target,
    grouped.in_steps
FROM grouped
CROSS JOIN LATERAL (
    SELECT job_attempts.error_class, job_attempts.error_message, job_attempts.release
    FROM job_attempts
    WHERE job_attempts.fingerprint = grouped.fingerprint
        AND job_attempts.finished_at > %(since)s::timestamptz
        AND job_attempts.finished_at = grouped.last_at
        AND job_attempts.job_name = grouped.job_name
        AND @is_of_tenants(job_attempts)
    LIMIT 1
) AS newest
CROSS JOIN LATERAL (
    SELECT max(last.completed_at) FILTER (WHERE last.status = 'completed') AS at
    FROM @latest_ends(grouped.job_name, 50) AS last
    WHERE grouped.jobs > 0
) AS success
LEFT JOIN queue_config ON queue_config.queue_name = grouped.queue_name
ORDER BY grouped.jobs DESC, grouped.last_at DESC


-- observe/list_quiet_batches: list the unfinished batches in which no job has finished for longer than the target.
--
-- since   timestamptz  ignore members that finished before this time
-- walked  int          maximum number of ids to visit, the oldest first; a job with dependents also has one
-- target  interval     the target of a queue that sets none; a batch has that of its first unfinished member
--
-- Returns one row per batch; see QuietBatch for the columns.
-- Index   jobs_active_batch, jobs_completed_batch, pgjobs_batch_outcomes_pkey

-- Loose index scan: skip from each batch to the next.
WITH RECURSIVE members AS (
    SELECT 0::bigint AS batch_id, '' AS queue_name, 0 AS step
    UNION ALL
    SELECT next.batch_id, next.queue_name, members.step + 1
    FROM members
    CROSS JOIN LATERAL (
        SELECT jobs_active.batch_id, jobs_active.queue_name
        FROM jobs_active
        WHERE jobs_active.batch_id > members.batch_id
        ORDER BY jobs_active.batch_id, jobs_active.id
        LIMIT 1
    ) AS next
    WHERE members.step < %(walked)s::integer
),
old AS MATERIALIZED (
    SELECT batch.id, batch.created_at, coalesce(queue_config.target, %(target)s::interval) AS target
    FROM members
    CROSS JOIN LATERAL (
        SELECT job_batches.id, job_batches.created_at FROM job_batches WHERE job_batches.id = members.batch_id LIMIT 1
    ) AS batch
    LEFT JOIN queue_config ON queue_config.queue_name = members.queue_name
    WHERE statement_timestamp() - batch.created_at > coalesce(queue_config.target, %(target)s::interval)
)
SELECT old.id,
    statement_timestamp() - quiet.since AS age
FROM old
CROSS JOIN LATERAL (
    SELECT coalesce(max(last.completed_at), old.created_at) AS since
    FROM (
        (
            SELECT jobs_completed.completed_at
            FROM jobs_completed
            WHERE jobs_completed.batch_id = old.id
                AND jobs_completed.completed_at > %(since)s::timestamptz
            ORDER BY jobs_completed.id DESC
            LIMIT 50
        )
        UNION ALL
        (
            SELECT kept.completed_at
            FROM pgjobs_batch_outcomes AS kept
            WHERE kept.batch_id = old.id
            ORDER BY kept.job_id DESC
            LIMIT 50
        )
    ) AS last
) AS quiet
WHERE statement_timestamp() - quiet.since > old.target
ORDER BY old.id


-- observe/list_skipped_schedules: list the schedules that keep being skipped because their last job is late.
--
-- skips   int       at least this many of the latest scheduled times were skipped
-- target  interval  the target of a queue that sets none
-- limit   int       at least 1
--
-- Returns one row per schedule; see SkippedSchedule for the columns. `skips` stops at 100.
-- Index   jobs_active_pkey, cron_runs_pkey
SELECT schedule.name,
    schedule.tenant_id,
    job.id AS job_id,
    skipped.count AS skips,
    statement_timestamp() - skipped.since AS age
FROM cron_schedules AS schedule
CROSS JOIN LATERAL (
    SELECT jobs_active.id
    FROM jobs_active
    LEFT JOIN queue_config ON queue_config.queue_name = jobs_active.queue_name
    WHERE jobs_active.id = schedule.last_job_id
        AND statement_timestamp() - least(jobs_active.scheduled_at, jobs_active.started_at)
            > coalesce(queue_config.target, %(target)s::interval)
    LIMIT 1
) AS job
CROSS JOIN LATERAL (
    SELECT count(*)::integer AS count, min(run.slot_at) AS since
    FROM (
        SELECT latest.slot_at, bool_and(latest.kind = 'skipped') OVER (ORDER BY latest.slot_at DESC) AS is_in_streak
        FROM (
            SELECT cron_runs.slot_at, cron_runs.kind
            FROM cron_runs
            WHERE cron_runs.schedule_id = schedule.id
                AND job.id IS NOT NULL
            ORDER BY cron_runs.slot_at DESC
            LIMIT 100
        ) AS latest
    ) AS run
    WHERE run.is_in_streak
) AS skipped
WHERE schedule.enabled
    AND schedule.removed_at IS NULL
    AND skipped.count >= %(skips)s::integer
ORDER BY skipped.since
LIMIT %(limit)s::integer


-- observe/list_scheduled_names: list the job names that active schedules enqueue.
--
-- limit    int       at least 1
-- tenants  bigint[]  only these tenants' schedules; null for all
--
-- Returns for each `job_name` the name of one `schedule`, how many `schedules` there are, and `is_declared`:
-- whether any of them comes from code. `overlapping` is the name of one whose runs can overlap.
SELECT cron_schedules.job_name,
    min(cron_schedules.name) AS schedule,
    count(*)::integer AS schedules,
    bool_or(cron_schedules.owner <> '') AS is_declared,
    min(cron_schedules.name) FILTER (WHERE cron_schedules.overlap = 'allow' AND cron_schedules.one_at_a_time IS NOT TRUE) AS overlapping
FROM cron_schedules
WHERE cron_schedules.enabled
    AND cron_schedules.removed_at IS NULL
    AND @is_of_tenants(cron_schedules)
GROUP BY cron_schedules.job_name
ORDER BY cron_schedules.job_name
LIMIT %(limit)s::integer
