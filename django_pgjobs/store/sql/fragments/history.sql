-- The move of a job from jobs_active to the history, and the record of its attempts.

-- kept_columns(job): the columns that a job takes along to the history.
@job.@KEPT

-- completed_columns(job, cleaned): like kept_columns, with the entries in `cleaned`, which lack their secrets.
@job.@KEPT EXCLUDE (payload, meta),
CASE
    WHEN @cleaned -> 'meta' IS NULL THEN @job.meta
    WHEN @owes_arguments(@job) THEN @job.meta
    ELSE coalesce(@job.meta, '{}') || (@cleaned -> 'meta')
END AS meta,
CASE
    WHEN @cleaned -> 'payload' IS NULL THEN @job.payload
    WHEN @owes_arguments(@job) THEN @job.payload
    -- An argument that was encrypted while the job ran stays encrypted.
    ELSE @job.payload || ((@cleaned -> 'payload') - ARRAY(
        SELECT argument.key FROM jsonb_each(@job.payload) AS argument
        WHERE argument.value -> '$encrypted' IS NOT NULL AND argument.value IS DISTINCT FROM @cleaned -> 'tokens' -> argument.key
    ))
END AS payload

-- owes_arguments(job): whether a completed job must keep its secrets, because an earlier job may still get them.
@is_debounced(@job) AND pgjobs_owes_arguments(@job.id, @job.meta ->> 'key_gate', @job.locked_by, @job.locked_at)

-- move_to_history(jobs): insert the rows that the statement has deleted from jobs_active.
-- They have kept_columns, and the columns of their outcome that are selected below. Follow this with
-- RETURNING after_end, so that the end of a job and its consequences commit together.
INSERT INTO jobs_completed (
    @KEPT,
    status, completed_at, error_class, error_message, fingerprint, result, log,
    end_reason, cause_id, cause_gate
)
SELECT @kept_columns(@jobs),
    @jobs.status::job_status,
    @jobs.finished_at,
    @jobs.error_class,
    @jobs.error_message,
    @jobs.fingerprint,
    @jobs.result::jsonb,
    @jobs.log,
    @jobs.end_reason,
    @jobs.cause_id::bigint,
    @jobs.cause_gate
FROM @jobs

-- after_end(with_hook): record the gates that a new row of jobs_completed opens, and enqueue its on_failure hook.
-- The value is the job's batch_id, which is null if it cannot have dependents.
CASE
    -- The function has nothing to do for an ordinary success, so skip the call.
    WHEN jobs_completed.status = 'completed' AND NOT @is_watched(jobs_completed) AND jobs_completed.group_key IS NULL THEN NULL
    WHEN @with_hook THEN pgjobs_after_end(jobs_completed)
    -- pgjobs_after_end reads the status only to decide whether to enqueue the hook, so passing
    -- 'completed' skips the hook.
    ELSE pgjobs_after_end(jsonb_populate_record(jobs_completed, '{"status": "completed"}'))
END

-- attempt_columns(job): the columns of a running job that describe its attempt.
-- The number is 0 on the row of a job with a single attempt, until its start is recorded.
@job.id, @job.tenant_id, @job.job_name, @job.queue_name,
@job.fence_token, @job.locked_by, @job.locked_at, greatest(@job.attempt, 1) AS attempt, @job.claims, @job.generation

-- attempt_targets(): the columns of job_attempts that attempt_columns go into.
job_id, tenant_id, job_name, queue_name,
fence_token, worker_id, started_at, attempt, claim, generation

-- release_of(worker): the release of a worker's code; empty if it is not known.
coalesce((SELECT job_workers.release FROM job_workers WHERE job_workers.worker_id = @worker), '')
