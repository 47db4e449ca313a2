-- When an attempt counts. A job with max_attempts = 1 must neither run twice, nor die with a worker
-- that had only claimed it. So its attempt counts from its start, and any other job's from its claim.
-- A running row that an older release has left counts its claim, so that job is taken to have started.

-- runs_once(job): whether a job may start only once.
(@job.max_attempts = 1)

-- attempt_of_claim(job): the value of `attempt` after a claim.
(@job.attempt + (NOT @runs_once(@job))::integer)

-- use_only_attempt(): the assignments that record the start of a job that runs at most once.
attempt = 1, max_attempts = 1

-- has_used_only_attempt(job): whether that start is recorded, so that the running job must not run again.
(@runs_once(@job) AND @job.attempt = 1)

-- commits_durably(): always true, and makes the commit synchronous. If the server could lose the record of a start, the
-- job could run twice.
(current_setting('synchronous_commit') IN ('on', 'remote_apply') OR set_config('synchronous_commit', 'on', true) = 'on')

-- task_state(job, keys, lifetime): the columns that say if a Celery task may start. `keys` are its id and stamps.
-- A redrive overrules the revocations that are older than the job's first start after it.
@job.cancel_requested AS is_cancelled,
@job.generation > 0 AS is_redriven,
EXISTS (
    SELECT FROM pgjobs_celery_revocations AS revoked
    WHERE revoked.key = ANY (@keys)
        AND revoked.revoked_at + @lifetime > statement_timestamp()
        AND (@job.generation = 0 OR revoked.revoked_at > @job.started_at)
) AS is_revoked
