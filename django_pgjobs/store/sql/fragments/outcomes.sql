-- What becomes of a job when its attempt ends, whether its worker or the reaper records that.

-- next_status(job, is_superseded, is_cancelled, is_fatal, is_uncounted, uncounted_status): the status after an unsuccessful attempt.
-- A fatal attempt is the job's last, however many are left. An uncounted one uses none of them up.
-- A superseded job stays blocked until cancel_superseded has handed over its dependents. `job.retry_due_at` is its saved_retry_at.
CASE
    WHEN @is_superseded THEN 'blocked'
    WHEN @is_cancelled THEN 'cancelled'
    WHEN @job.retry_due_at IS NOT NULL THEN 'retryable'
    WHEN @is_fatal THEN 'dead'
    WHEN @is_uncounted THEN @uncounted_status
    WHEN @job.attempt >= @job.max_attempts THEN 'dead'
    ELSE 'failed'
END::job_status

-- saved_retry_at(job): when the retry is due that a Celery task has asked for in its running attempt, or null.
-- The job's payload is that retry by now, so running it again repeats nothing.
CASE
    WHEN @job.meta -> 'celery_retry' -> 'fence_token' = to_jsonb(@job.fence_token)
    THEN (@job.meta -> 'celery_retry' ->> 'at')::timestamptz
END

-- backoff(base, cap, failures, discount): a random delay, up to `base` doubled for each failure after the first.
-- `discount` times `base` is taken off before `cap` applies, so with 1, the first failure has no delay.
-- definitions/retries.py has the same limit in Python, for estimates.
random() * make_interval(
    secs => least(
        extract(epoch FROM @cap),
        extract(epoch FROM @base) * (power(2, least(@failures, 30) - 1) - @discount)
    )
)

-- end_of_running(job, reason): why a running job ends, for move_to_history. A requested cancellation comes before `reason`.
CASE WHEN @job.cancel_requested THEN @job.cancel_end_reason ELSE @reason END AS end_reason,
CASE WHEN @job.cancel_requested THEN @job.cancel_cause_id END AS cause_id,
NULL AS cause_gate

-- is_suspect(job): whether a job was in flight in so many lost processes that it may be what kills them.
(@job.losses >= @SUSPECT_AFTER)

-- is_celery_task(job): whether the Celery transport has sent a job.
(@job.meta ? 'celery')

-- is_success_irrevocable(job): whether it is too late to cancel a job whose handler has returned.
-- A Celery task has stored its result and continued its chain, and an atomic job has committed.
(@is_celery_task(@job) OR @receipt(@job.id) IS NOT NULL)
