-- observe/list_workers: list the workers and their running jobs, unresponsive workers first.
--
-- unresponsive_after  interval  the time without a heartbeat after which a worker is unresponsive
-- limit               int       at least 1
-- skipped             int       the number of workers on earlier pages
--
-- Returns one row per worker; see WorkerRow for the columns. The columns about its longest job and its leases are
-- null if it has no jobs.
-- Index   jobs_active_running
WITH held AS MATERIALIZED (
    SELECT jobs_active.locked_by,
        jobs_active.job_name,
        count(*)::integer AS jobs,
        min(jobs_active.locked_at) AS since,
        (array_agg(jobs_active.id ORDER BY jobs_active.locked_at))[1] AS longest_id,
        max(jobs_active.lease_expires) AS leases_end
    FROM jobs_active
    WHERE @is_running(jobs_active)
    GROUP BY jobs_active.locked_by,
        jobs_active.job_name
)
SELECT worker.worker_id,
    worker.hostname,
    worker.pid,
    worker.queues,
    worker.concurrency,
    worker.release,
    worker.memory_bytes,
    worker.is_draining,
    worker.started_at,
    worker.heartbeat_at,
    worker.heartbeat_at < statement_timestamp() - %(unresponsive_after)s::interval AS is_unresponsive,
    coalesce(sum(held.jobs), 0)::integer AS running,
    coalesce(array_agg(held.job_name ORDER BY held.jobs DESC) FILTER (WHERE held.jobs > 0), '{}') AS job_names,
    coalesce(array_agg(held.jobs ORDER BY held.jobs DESC) FILTER (WHERE held.jobs > 0), '{}') AS job_counts,
    (array_agg(held.longest_id ORDER BY held.since))[1] AS longest_id,
    (array_agg(held.job_name ORDER BY held.since))[1] AS longest_name,
    min(held.since) AS longest_since,
    max(held.leases_end) AS leases_end
FROM job_workers AS worker
LEFT JOIN held ON held.locked_by = worker.worker_id
GROUP BY worker.worker_id
ORDER BY is_unresponsive DESC,
    worker.hostname,
    worker.pid,
    worker.worker_id
LIMIT %(limit)s::integer
OFFSET %(skipped)s::integer


-- observe/list_past_tenants: list the tenants that have finished jobs, in ascending order.
--
-- after_tenant  bigint  only tenants with a higher id
-- limit         int     at least 1
--
-- Returns each `tenant_id`, except 0.
-- Index   jobs_completed_tenant, in every partition

-- Loose index scan: from each tenant to the next.
WITH RECURSIVE tenants AS (
    SELECT %(after_tenant)s::bigint AS tenant_id, 0 AS step
    UNION ALL
    SELECT next.tenant_id, tenants.step + 1
    FROM tenants
    CROSS JOIN LATERAL @next_value_if(jobs_completed, tenant_id, tenants.tenant_id, jobs_completed.tenant_id <> 0) AS next
    WHERE tenants.step < %(limit)s::integer
)
SELECT tenants.tenant_id
FROM tenants
WHERE tenants.step > 0
ORDER BY tenants.step


-- observe/list_runs: list the latest runs of schedules, with the outcomes of their jobs.
--
-- schedule_ids  bigint[]
-- limit         int       per schedule; at least 1
--
-- Returns one row per run, the latest first; see RunRow for the columns.
-- The LIMIT stops the search of the history at the first partition that has the job.
-- Index   cron_runs_pkey, jobs_active_pkey, jobs_completed_pkey
SELECT run.schedule_id,
    run.slot_at,
    run.kind,
    run.job_id,
    coalesce(unfinished.status, finished.status, run.status)::text AS status,
    coalesce(finished.took, run.took) AS took,
    finished.error_class,
    run.status IS NOT NULL AS is_deleted
FROM unnest(%(schedule_ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT cron_runs.schedule_id,
        cron_runs.slot_at,
        cron_runs.recorded_at,
        cron_runs.kind,
        cron_runs.job_id,
        cron_runs.status,
        cron_runs.took
    FROM cron_runs
    WHERE cron_runs.schedule_id = wanted.id
    ORDER BY cron_runs.slot_at DESC
    LIMIT %(limit)s::integer
) AS run
LEFT JOIN LATERAL (
    SELECT jobs_active.status
    FROM jobs_active
    WHERE jobs_active.id = run.job_id
    LIMIT 1
) AS unfinished ON true
LEFT JOIN LATERAL (
    SELECT jobs_completed.status,
        jobs_completed.completed_at - jobs_completed.locked_at AS took,
        jobs_completed.error_class
    FROM jobs_completed
    WHERE jobs_completed.id = run.job_id
        AND jobs_completed.completed_at >= run.recorded_at
    LIMIT 1
) AS finished ON unfinished.status IS NULL
ORDER BY run.schedule_id,
    run.slot_at DESC


-- observe/list_limits: list the limits by key, those with the most blocked jobs first.
--
-- starts   text[]  the first gate of each range to list
-- ends     text[]  the first gate after each range
-- walked   int     maximum keys to visit per range and kind: blocking, with permits held, recently used, overridden, exhausted
-- counted  int     count each key's blocked jobs up to this number
-- limit    int     at least 1
-- skipped  int     the number of rows on earlier pages
--
-- Returns one row per key, and one for an unused limit; see LimitRow for the columns.
-- Index   jobs_active_lines, job_seats_pkey, limit_uses_pkey
WITH RECURSIVE ranges AS (
    SELECT given.low COLLATE "C" AS low, given.high COLLATE "C" AS high
    FROM unnest(%(starts)s::text[], %(ends)s::text[]) AS given (low, high)
),
-- Loose index scans over the distinct gates. Appending chr(1) gives the lowest text above a gate.
waited AS (
    SELECT ranges.low AS gate, ranges.low, ranges.high, 0 AS step
    FROM ranges
    UNION ALL
    SELECT next.held_by, next.held_by || chr(1), waited.high, waited.step + 1
    FROM waited
    CROSS JOIN LATERAL (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.held_by >= waited.low
            AND jobs_active.held_by < waited.high
        ORDER BY jobs_active.held_by, jobs_active.tenant_id
        LIMIT 1
    ) AS next
    WHERE waited.step < %(walked)s::integer
),
occupied AS (
    SELECT ranges.low AS gate, ranges.low, ranges.high, 0 AS step
    FROM ranges
    UNION ALL
    SELECT next.gate, next.gate || chr(1), occupied.high, occupied.step + 1
    FROM occupied
    CROSS JOIN LATERAL (
        SELECT job_seats.gate
        FROM job_seats
        WHERE job_seats.gate >= occupied.low
            AND job_seats.gate < occupied.high
        ORDER BY job_seats.gate
        LIMIT 1
    ) AS next
    WHERE occupied.step < %(walked)s::integer
),
used AS (
    SELECT ranges.low AS gate, ranges.low, ranges.high, 0 AS step
    FROM ranges
    UNION ALL
    SELECT next.gate, next.gate || chr(1), used.high, used.step + 1
    FROM used
    CROSS JOIN LATERAL (
        SELECT limit_uses.gate
        FROM limit_uses
        WHERE limit_uses.gate >= used.low
            AND limit_uses.gate < used.high
        ORDER BY limit_uses.gate
        LIMIT 1
    ) AS next
    WHERE used.step < %(walked)s::integer
),
gates AS (
    SELECT waited.gate FROM waited WHERE waited.step > 0
    UNION
    SELECT occupied.gate FROM occupied WHERE occupied.step > 0
    UNION
    SELECT used.gate FROM used WHERE used.step > 0
    UNION
    SELECT pgjobs_overridden_gates(ranges.low, ranges.high, %(walked)s::integer) FROM ranges
    UNION
    SELECT @LIMIT_GATE || @gate_subject(exhausted.gate)
    FROM ranges
    CROSS JOIN LATERAL (
        SELECT limit_uses.gate
        FROM limit_uses
        WHERE limit_uses.gate >= @exhaustion_gate(ranges.low)
            AND limit_uses.gate < @exhaustion_gate(ranges.high)
        ORDER BY limit_uses.gate
        LIMIT %(walked)s::integer
    ) AS exhausted
)
SELECT limits.name,
    coalesce(substr(@gate_subject(gates.gate), length(limits.name) + 2), '') AS key,
    rule.concurrency - room.seats AS inside,
    rule.concurrency,
    rule.per_period - room.uses AS used,
    rule.per_period AS per_period,
    limits.period,
    room.opens_at - clock.now AS opens_in,
    line.count AS waiting,
    @exhausted_until(coalesce(gates.gate, @LIMIT_GATE || limits.name), clock.now) - clock.now AS exhausted_for,
    rule.has_override OR coalesce(limits.at_a_time_override, limits.per_period_override) IS NOT NULL AS has_override
FROM limits
CROSS JOIN (SELECT clock_timestamp() AS now) AS clock
LEFT JOIN gates ON split_part(@gate_subject(gates.gate), '/', 1) = limits.name
CROSS JOIN LATERAL @limit_rule(coalesce(gates.gate, @LIMIT_GATE || limits.name)) AS rule
LEFT JOIN LATERAL room_of_limit(coalesce(gates.gate, @LIMIT_GATE || limits.name), clock.now) AS room ON true
CROSS JOIN LATERAL @count_up_to(%(counted)s::integer, jobs_active, jobs_active.held_by = gates.gate) AS line
WHERE gates.gate IS NOT NULL
    OR EXISTS (SELECT FROM ranges WHERE @LIMIT_GATE || limits.name >= ranges.low AND @LIMIT_GATE || limits.name < ranges.high)
ORDER BY line.count DESC,
    limits.name,
    key
LIMIT %(limit)s::integer
OFFSET %(skipped)s::integer


-- observe/list_outcomes: list the successes and failures of breakers in each minute of the last hour.
--
-- names  text[]  the breakers
--
-- Returns `name`, `successes` and `failures` for each breaker that had any: 60 numbers, the current minute last.
-- Index   outcome_counts_pkey
SELECT counted.name,
    array_agg(counted.successes ORDER BY counted.minute) AS successes,
    array_agg(counted.failures ORDER BY counted.minute) AS failures
FROM (
    SELECT breaker.name,
        axis.minute,
        coalesce(sum(ended.successes), 0)::integer AS successes,
        coalesce(sum(ended.failures), 0)::integer AS failures
    FROM unnest(%(names)s::text[]) AS breaker (name)
    CROSS JOIN generate_series(0, 59) AS axis (minute)
    LEFT JOIN LATERAL (
        SELECT outcome_counts.successes,
            outcome_counts.failures
        FROM outcome_counts
        WHERE outcome_counts.subject = @BREAKER_GATE || breaker.name
            AND outcome_counts.counted_at
                >= date_trunc('minute', statement_timestamp()) - (59 - axis.minute) * interval '1 minute'
            AND outcome_counts.counted_at
                < date_trunc('minute', statement_timestamp()) - (58 - axis.minute) * interval '1 minute'
    ) AS ended ON true
    GROUP BY breaker.name,
        axis.minute
) AS counted
GROUP BY counted.name
HAVING sum(counted.successes + counted.failures) > 0


-- observe/find_open_batches: find the batches that have unfinished jobs, the newest first.
--
-- before  bigint  only batches with a lower id
-- walked  int     maximum number of ids to visit; a job with dependents also has one
-- limit   int     at least 1
--
-- Returns `id` and `created_at` of each. If the scan stops early, a last row has the id that it reached, and no time.
-- Index   jobs_active_batch

-- Loose index scan: skip from each batch to the previous one.
WITH RECURSIVE members AS (
    SELECT %(before)s::bigint AS batch_id, 0 AS step
    UNION ALL
    SELECT next.batch_id, members.step + 1
    FROM members
    CROSS JOIN LATERAL (
        SELECT jobs_active.batch_id
        FROM jobs_active
        WHERE jobs_active.batch_id < members.batch_id
        ORDER BY jobs_active.batch_id DESC, jobs_active.id DESC
        LIMIT 1
    ) AS next
    WHERE members.step < %(walked)s::integer
)
SELECT members.batch_id AS id,
    job_batches.created_at
FROM members
LEFT JOIN job_batches ON job_batches.id = members.batch_id
    AND members.step < %(walked)s::integer
WHERE members.step > 0
    AND (job_batches.id IS NOT NULL OR members.step = %(walked)s::integer)
ORDER BY members.batch_id DESC
LIMIT %(limit)s::integer


-- observe/list_batches: read the progress of batches, and the jobs that depend on them.
--
-- ids      bigint[]
-- counted  int          count each batch's unfinished and finished members up to this number
-- since    timestamptz  a time before any member can have finished
--
-- Deleted members count too. A deleted failure counts as cancelled, because it can't be redriven.
--
-- Returns one row per batch; see BatchRow for the columns.
-- Index   jobs_active_batch, jobs_completed_batch, pgjobs_batch_outcomes_pkey, job_dependencies_parent
SELECT batch.id,
    batch.name,
    batch.created_at,
    -- After a cancellation for only some tenants, the other members still run.
    CASE WHEN batch.cancelled_tenants IS NULL OR unfinished.count = 0 THEN batch.cancelled_at END AS cancelled_at,
    unfinished.count AS unfinished,
    finished.completed + deleted.completed AS completed,
    finished.dead,
    finished.cancelled + deleted.unneeded + greatest(batch.purged, deleted.failed) AS cancelled,
    finished.unneeded + deleted.unneeded AS unneeded,
    sampled.job_names,
    sampled.tenants,
    greatest(finished.last_at, deleted.last_at) AS last_at,
    (
        SELECT queue_config.queue_name
        FROM (
            SELECT jobs_active.queue_name
            FROM jobs_active
            WHERE jobs_active.batch_id = batch.id
            ORDER BY jobs_active.batch_id, jobs_active.id
            LIMIT 1
        ) AS first
        JOIN queue_config ON queue_config.queue_name = first.queue_name
        WHERE queue_config.paused
    ) AS paused,
    after.ids AS then_ids,
    after.statuses AS then_statuses,
    after.names AS then_names,
    after.wants AS then_wants
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
JOIN job_batches AS batch ON batch.id = wanted.id
CROSS JOIN LATERAL @count_up_to(%(counted)s::integer, jobs_active, jobs_active.batch_id = batch.id) AS unfinished
CROSS JOIN LATERAL (
    SELECT coalesce(array_agg(DISTINCT member.job_name ORDER BY member.job_name), '{}') AS job_names,
        @tenants_of(member) AS tenants
    FROM (
        (
            SELECT jobs_active.job_name, jobs_active.tenant_id
            FROM jobs_active
            WHERE jobs_active.batch_id = batch.id
            ORDER BY jobs_active.batch_id, jobs_active.id
            LIMIT 20
        )
        UNION ALL
        (
            SELECT jobs_completed.job_name, jobs_completed.tenant_id
            FROM jobs_completed
            WHERE jobs_completed.batch_id = batch.id
                AND jobs_completed.completed_at > %(since)s::timestamptz
            LIMIT 20
        )
        UNION ALL
        (
            SELECT kept.job_name, 0
            FROM pgjobs_batch_outcomes AS kept
            WHERE kept.batch_id = batch.id
            LIMIT 20
        )
    ) AS member
) AS sampled
CROSS JOIN LATERAL (
    SELECT count(*) FILTER (WHERE member.status = 'completed')::integer AS completed,
        count(*) FILTER (WHERE member.status = 'dead')::integer AS dead,
        count(*) FILTER (WHERE member.status = 'cancelled')::integer AS cancelled,
        count(*) FILTER (WHERE member.status = 'cancelled' AND @is_unneeded(member))::integer AS unneeded,
        max(member.completed_at) AS last_at
    FROM (
        SELECT jobs_completed.status, jobs_completed.completed_at,
            @fingerprint_if_cancelled(jobs_completed, %(since)s::timestamptz) AS fingerprint
        FROM jobs_completed
        WHERE jobs_completed.batch_id = batch.id
            AND jobs_completed.completed_at > %(since)s::timestamptz
        LIMIT %(counted)s::integer
    ) AS member
) AS finished
CROSS JOIN LATERAL (
    SELECT count(*) FILTER (WHERE member.status = 'completed')::integer AS completed,
        count(*) FILTER (WHERE @has_failed(member))::integer AS failed,
        count(*) FILTER (WHERE member.status = 'cancelled' AND @is_unneeded(member))::integer AS unneeded,
        max(member.completed_at) AS last_at
    FROM (
        SELECT kept.status, kept.fingerprint, kept.completed_at
        FROM pgjobs_batch_outcomes AS kept
        WHERE kept.batch_id = batch.id
        LIMIT %(counted)s::integer
    ) AS member
) AS deleted
CROSS JOIN LATERAL (
    SELECT coalesce(array_agg(job.job_name ORDER BY job.id), '{}') AS names,
        coalesce(array_agg(job.id ORDER BY job.id), '{}') AS ids,
        coalesce(array_agg(job.status::text ORDER BY job.id), '{}') AS statuses,
        coalesce(array_agg(dependent.wants ORDER BY job.id), '{}') AS wants
    FROM (
        SELECT job_dependencies.job_id, job_dependencies.wants
        FROM job_dependencies
        WHERE job_dependencies.parent_id = batch.id
            AND job_dependencies.is_batch
        LIMIT 10
    ) AS dependent
    CROSS JOIN LATERAL (
        SELECT jobs_active.id, jobs_active.job_name, jobs_active.status
        FROM jobs_active
        WHERE jobs_active.id = dependent.job_id
        UNION ALL
        SELECT jobs_completed.id, jobs_completed.job_name, jobs_completed.status
        FROM jobs_completed
        WHERE jobs_completed.id = dependent.job_id
            AND jobs_completed.completed_at > %(since)s::timestamptz
        LIMIT 1
    ) AS job
) AS after
ORDER BY batch.id DESC


-- observe/list_steps: read the progress of a batch's steps, which are its jobs grouped by name.
--
-- batch_id  bigint
-- counted   int          read unfinished and finished members up to this number
-- since     timestamptz  a time before any member can have finished
--
-- Deleted members count as in list_batches.
--
-- Returns one row per step, in enqueue order; see StepRow for the columns. `waits_for` is that of its first job.
-- Index   jobs_active_batch, jobs_completed_batch, pgjobs_batch_outcomes_pkey, job_dependencies_pkey
WITH members AS MATERIALIZED (
    (
        SELECT jobs_active.id,
            jobs_active.job_name,
            jobs_active.status,
            jobs_active.started_at,
            NULL::timestamptz AS completed_at,
            false AS is_deleted
        FROM jobs_active
        WHERE jobs_active.batch_id = %(batch_id)s::bigint
        LIMIT %(counted)s::integer
    )
    UNION ALL
    (
        SELECT jobs_completed.id,
            jobs_completed.job_name,
            jobs_completed.status,
            jobs_completed.started_at,
            jobs_completed.completed_at,
            false
        FROM jobs_completed
        WHERE jobs_completed.batch_id = %(batch_id)s::bigint
            AND jobs_completed.completed_at > %(since)s::timestamptz
        LIMIT %(counted)s::integer
    )
    UNION ALL
    (
        SELECT kept.job_id,
            kept.job_name,
            CASE WHEN kept.status = 'dead' THEN 'cancelled' ELSE kept.status END,
            NULL,
            kept.completed_at,
            true
        FROM pgjobs_batch_outcomes AS kept
        WHERE kept.batch_id = %(batch_id)s::bigint
        LIMIT %(counted)s::integer
    )
),
steps AS (
    SELECT members.job_name,
        min(members.id) AS first_id,
        count(*) FILTER (WHERE members.status < 'running')::integer AS waiting,
        count(*) FILTER (WHERE members.status = 'running')::integer AS running,
        count(*) FILTER (WHERE members.status = 'completed')::integer AS completed,
        count(*) FILTER (WHERE members.status = 'dead')::integer AS dead,
        count(*) FILTER (WHERE members.status = 'cancelled')::integer AS cancelled,
        CASE WHEN NOT bool_or(members.is_deleted) THEN min(members.started_at) END AS began_at,
        max(members.completed_at) AS ended_at
    FROM members
    GROUP BY members.job_name
)
SELECT steps.job_name,
    steps.waiting,
    steps.running,
    steps.completed,
    steps.dead,
    steps.cancelled,
    steps.began_at,
    steps.ended_at,
    ARRAY(
        SELECT DISTINCT parent.job_name
        FROM job_dependencies
        JOIN members AS parent ON parent.id = job_dependencies.parent_id
        WHERE job_dependencies.job_id = steps.first_id
        ORDER BY parent.job_name
    ) AS waits_for
FROM steps
ORDER BY steps.first_id
