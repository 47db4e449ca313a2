-- has_expired(job, time): whether it is too late, at a time, for a row of jobs_active to start. Never null.
-- This only applies until the job's first start. After it, see is_late_retry.
(@job.expires_at IS NOT NULL AND @job.expires_at <= @time AND @job.started_at IS NULL)

-- is_too_late(job, time): like has_expired, but also for a retry that mark_retries has marked. Never null.
-- The mark ends with the job's next claim.
(@has_expired(@job, @time) OR (@job.expires_at <= @time AND @job.meta -> 'expiring_claim' = to_jsonb(@job.claims)) IS TRUE)

-- max_age(job): how long an outbox event may wait before it is dead; null for other jobs. It sets expires_at.
-- A project can write any value there. Numbers sort between the other JSON types, so only a valid one is cast.
CASE WHEN @job.meta #> '{data,pgjobs_max_age}' BETWEEN '0' AND '1e11'
    THEN make_interval(secs => (@job.meta #>> '{data,pgjobs_max_age}')::float8)
END

-- expired(): the fingerprint of a job that was cancelled because it had expired, as in states.EXPIRED.
'expired'

-- expiry_reason(job): the error message for a row of jobs_active that has expired.
'Expired: not started by ' || @job.expires_at::text || '.' || coalesce(' It was held by ' || @job.held_by || '.', '')

-- is_ending(attempt, generation): whether a row of job_attempts is from that generation, and isn't a
-- requeue without an error.
(@attempt.generation = @generation AND (@attempt.outcome <> 'released' OR @attempt.error_class IS NOT NULL))

-- last_ending(job): the latest recorded attempt since a job's last redrive, other than a plain requeue, for a FROM clause.
pgjobs_last_ending(@job.id, @job.generation, @job.claims - (@job.status = 'running')::integer)

-- is_late_retry(job, time): whether a row of jobs_active would start over, at a time, after its expiry.
-- A plain snooze doesn't count as a retry, unless a step has failed. It also clears the counts of free retries in
-- `outages`, so a job that has such counts is being retried.
-- A job with a checkpoint, a receipt, a finished step or a wait continues its work, so it doesn't start over.
-- CASE keeps the planner from turning the lookups into joins.
(
    @job.expires_at <= @time
    AND CASE
        WHEN @job.started_at IS NULL OR @is_superseded(@job) OR @max_age(@job) IS NOT NULL THEN false
        WHEN (SELECT saved.cursor IS NOT NULL FROM job_cursors AS saved WHERE saved.job_id = @job.id) THEN false
        WHEN (
            SELECT true FROM pgjobs_steps AS step
            WHERE step.job_id = @job.id AND @is_progress(step)
            LIMIT 1
        ) THEN false
        ELSE @job.meta ? 'outages'
            OR (SELECT true FROM pgjobs_steps AS step WHERE step.job_id = @job.id AND step.error IS NOT NULL LIMIT 1)
            OR (SELECT latest.outcome <> 'snoozed' OR latest.error_class IS NOT NULL FROM @last_ending(@job) AS latest)
    END
)

-- cancel_expired(time, error_class, error_message): the end of a statement, which moves the jobs in `expired` to the history.
-- The statement has locked them. The arguments may refer to jobs_active. It returns `id` of each job.
finished AS (
    DELETE FROM jobs_active
    WHERE jobs_active.id = ANY (ARRAY(SELECT expired.id FROM expired))
        AND jobs_active.status <> 'running'
    RETURNING @kept_columns(jobs_active),
        CASE WHEN @max_age(jobs_active) IS NULL THEN 'cancelled' ELSE 'dead' END AS status,
        @time AS finished_at,
        @error_class AS error_class,
        @error_message AS error_message,
        @expired() AS fingerprint,
        NULL AS result,
        NULL AS log,
        @EXPIRED_END AS end_reason,
        NULL AS cause_id,
        jobs_active.held_by AS cause_gate
),
buried AS (
    @move_to_history(finished)
    RETURNING id,
        @after_end(NOT @has_running_predecessor(jobs_completed)) AS batch_id
)
SELECT buried.id
FROM buried
