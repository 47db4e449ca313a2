-- The move of a job from jobs_active to the history, and the record of its attempts.

-- kept_columns(job): the columns that a job takes along to the history.
@job.@KEPT

-- completed_columns(job, cleaned): like kept_columns, with the entries in `cleaned`, which lack their secrets.
@job.@KEPT EXCLUDE (payload, meta),
CASE
    WHEN @cleaned -> 'meta' IS NULL THEN @job.meta
    WHEN @is_debounced(@job) AND @owes_arguments(@job) THEN @job.meta
    ELSE @job.meta || (@cleaned -> 'meta')
END AS meta,
CASE
    WHEN @cleaned -> 'payload' IS NULL THEN @job.payload
    WHEN @is_debounced(@job) AND @owes_arguments(@job) THEN @job.payload
    -- An argument that was encrypted while the job ran stays encrypted.
    ELSE @job.payload || ((@cleaned -> 'payload') - ARRAY(
        SELECT argument.key FROM jsonb_each(@job.payload) AS argument WHERE argument.value -> '$encrypted' IS NOT NULL
    ))
END AS payload

-- owes_arguments(job): whether lock_outdated may still copy a debounced job's arguments to an earlier job.
-- A job that another worker has claimed within the last minute may yet be blocked, and then gets them too.
EXISTS (
    SELECT FROM job_places AS own
    JOIN job_places AS earlier ON earlier.gate = own.gate AND earlier.place < own.place
    WHERE own.gate = @job.meta ->> 'key_gate'
        AND own.job_id = @job.id
        AND (
            SELECT other.started_at IS NULL
                OR other.started_at = other.locked_at
                    AND other.locked_at > statement_timestamp() - interval '1 minute'
                    AND NOT (other.locked_by = @job.locked_by AND other.locked_at <= @job.locked_at) IS TRUE
            FROM jobs_active AS other
            WHERE other.id = earlier.job_id
        )
)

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
