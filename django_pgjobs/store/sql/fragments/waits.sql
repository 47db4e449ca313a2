-- Suspended workflows. Their status and the outcome of their attempts are those of a snooze.

-- is_current_wait(step, job): whether a job is suspended at a row of pgjobs_steps, as in models.steps.current_waits.
-- An earlier attempt may have left a wait that the code no longer has.
(@step.job_id = @job.id AND @has_status(@job, 'retryable') AND @step.claim = @job.claims AND @step.finished_at IS NULL)

-- is_waiting(job): whether a job is suspended at any wait.
((SELECT true FROM pgjobs_steps AS wait WHERE @is_current_wait(wait, @job) LIMIT 1) IS NOT NULL)

-- is_prepaid(job): whether a job continues work that its rate limits have counted. end_attempts sets the mark.
(@job.meta -> 'prepaid' IS NOT NULL AND @job.losses = 0)

-- outsiders_of(batch_id): the ids, as text, of the jobs outside a batch that it waits for in place of their duplicates.
jsonb_array_elements_text((SELECT batch.outsiders FROM job_batches AS batch WHERE batch.id = @batch_id))

-- has_finished(parent_id): whether a wait for a job or batch is over. A batch includes its outsiders.
(NOT @is_awaited(@parent_id) AND NOT EXISTS (
    SELECT FROM @outsiders_of(@parent_id) AS outsider (id)
    WHERE @is_unfinished(outsider.id::bigint)
))

-- waiters_of(parent_id, clause): the `id` of each job that waits for a job or batch. `clause` ends the lookup of its row.
SELECT waiter.id
FROM pgjobs_steps AS wait
CROSS JOIN LATERAL (SELECT job.id FROM jobs_active AS job WHERE @is_current_wait(wait, job) @clause) AS waiter
WHERE wait.awaited_id = @parent_id
    AND wait.is_watched

-- resume(ids): make the suspended jobs in an array pending. The statement must have locked them.
UPDATE jobs_active
SET status = 'pending',
    scheduled_at = least(jobs_active.scheduled_at, statement_timestamp()),
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch)
WHERE jobs_active.id = ANY (@ids)
RETURNING jobs_active.queue_name

-- is_progress(step): whether a row of pgjobs_steps shows that its job got further: it is a wait, or a step that succeeded.
(CASE @step.kind WHEN 'step' THEN @step.result IS NOT NULL ELSE @step.kind <> 'patch' END)
