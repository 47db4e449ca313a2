-- What a job's steps show about its retries, and about what a redrive would do.

-- is_retrying_step(job): whether a row of jobs_active waits for the next try of a step, as in monitoring.jobs.steps.
(@job.status = 'retryable' AND (
    SELECT true
    FROM pgjobs_steps AS retried
    WHERE retried.job_id = @job.id
        AND retried.claim = @job.claims
        AND retried.kind = 'step'
        AND retried.result IS NULL
        AND retried.error IS NOT NULL
        AND retried.deadline IS NOT NULL
    LIMIT 1
) IS NOT NULL)

-- reported_status(job): the status of a row of jobs_active, except that a step's own retry counts as the job's.
(CASE WHEN @is_retrying_step(@job) THEN 'failed' ELSE @job.status END)

-- repeats_failure(job): whether a finished job has ended on a step's recorded failure, which a redrive raises again.
((SELECT true FROM pgjobs_steps AS fatal WHERE fatal.job_id = @job.id AND fatal.fatal_claim = @job.claims LIMIT 1) IS NOT NULL)

-- repeats_call(job): whether a redrive calls a step that has, or may have, succeeded, as in operations.step_forecasts.
((
    SELECT true
    FROM pgjobs_steps AS called
    WHERE called.job_id = @job.id
        AND called.result IS NULL
        AND (called.is_unstorable OR called.started_generation IS NOT NULL AND called.error IS NULL)
    LIMIT 1
) IS NOT NULL)
