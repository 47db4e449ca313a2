-- Work that is due, for the statements that do it and those that only look for it.

-- pending_queues(limit): a query for the `queue_name` of each queue with pending jobs, once for each of its epochs.
WITH RECURSIVE live AS (@live_queues()), kept AS (@kept_queues(true))
SELECT queue_name FROM (TABLE live UNION ALL TABLE kept) AS found WHERE queue_name <> '' LIMIT @limit

-- waiting_floor(): a query for the time at which scans of jobs_active_waiting start.
SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor

-- first_due_time(): when the first waiting job is due, or was; null if there is none.
(
    SELECT jobs_active.scheduled_at
    FROM jobs_active
    WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
        AND jobs_active.scheduled_at >= (@waiting_floor())
    ORDER BY jobs_active.scheduled_at
    LIMIT 1
)

-- is_schedule_due(schedule, time): whether a schedule has a due time, or a queued one whose previous job has finished.
@schedule.enabled AND @schedule.removed_at IS NULL AND (
    @schedule.next_run_at IS NULL
    OR @schedule.next_run_at <= @time
    OR (@schedule.queued_slot_at IS NOT NULL AND NOT @is_unfinished(@schedule.last_job_id))
)

-- is_over(pause): whether the pause of a queue, job name or tenant has expired.
@pause.paused_until <= statement_timestamp()

-- next_gate(prefix, after): the next gate of one kind that has blocked jobs; null if there is none.
@next_value_if(jobs_active, held_by, @after, jobs_active.held_by < @end_of_gates(@prefix))

-- is_any_blocked(prefix): whether any job is blocked at one kind of gate.
(@next_gate(@prefix, @prefix) IS NOT NULL)

-- blocked_gates(prefix): a query for each such `gate`. Loose index scan: one probe per gate, however many jobs it blocks.
WITH RECURSIVE lines AS (
    SELECT @prefix COLLATE "C" AS gate
    UNION ALL
    SELECT next.held_by FROM lines CROSS JOIN LATERAL @next_gate(@prefix, lines.gate) AS next
)
SELECT lines.gate FROM lines WHERE lines.gate <> @prefix

-- resumed_gates(): a query for the `gate` of each job name that has blocked jobs, but is no longer paused.
SELECT held.gate
FROM (@blocked_gates(@PAUSE_GATE)) AS held
WHERE held.gate <> ALL (ARRAY(SELECT @PAUSE_GATE || pause.job_name FROM pgjobs_job_pauses AS pause))

-- recent_outcomes(breaker, time): one row with the `successes` and `failures` that decide a breaker's next state.
(
    SELECT coalesce(sum(outcome_counts.successes), 0)::integer AS successes,
        coalesce(sum(outcome_counts.failures), 0)::integer AS failures
    FROM outcome_counts
    WHERE outcome_counts.subject = @BREAKER_GATE || @breaker.name
        AND outcome_counts.counted_at > greatest(@breaker.changed_at, CASE @breaker.state WHEN 'closed' THEN @time - @breaker.period END)
)
