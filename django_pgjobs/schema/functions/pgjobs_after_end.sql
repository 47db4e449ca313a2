-- Enqueues a finished job's hook, and records the gates that may have opened.
--
-- Each statement that moves jobs to the history calls it for each row, so the end and its consequences commit together.
-- It returns the job's batch_id. A trigger would also fire when history is restored or moved.
CREATE FUNCTION pgjobs_after_end(job jobs_completed) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    hook_id bigint;
    skips_hook boolean := false;
BEGIN
    IF job.status = 'cancelled' THEN
        -- Few cancellations skip hooks. This check spares the others the planning of a lookup in the history.
        IF EXISTS (
            SELECT FROM job_keys AS mark
            WHERE mark.tenant_id = 0
                AND mark.job_name IN (@skip_mark_name(job.id), @skip_mark_name(job.cause_id), @request_name(job.cause_id))
        ) THEN
            skips_hook := @has_skip_mark(job.id);
            IF NOT skips_hook AND (
                CASE WHEN job.end_reason = @WORKFLOW_CANCELLED_END THEN @has_skipping_request(job) ELSE @has_skip_mark(job.cause_id) END
            ) THEN
                skips_hook := true;
                -- Pass the mark on. Within one statement, a job ends before the dependents that it cancels.
                INSERT INTO job_keys (@key_columns())
                @skip_marks(job, job.completed_at);
            END IF;
        END IF;
    END IF;
    -- The hook of a Celery task only keeps the books. Without it, a chord would wait forever.
    IF job.status <> 'completed' AND (NOT skips_hook OR @is_celery_task(job)) THEN
        hook_id := enqueue_hook(
            job.id, job.status, job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta
        );
        -- The next job with the key waits for the hook: see find_awaited_hooks. But a failed run doesn't hold up its schedule.
        IF hook_id IS NOT NULL AND @has_key(job)
            AND (job.meta -> 'schedule' IS NULL OR job.status = 'cancelled' AND job.end_reason <> @EXPIRED_END)
        THEN
            INSERT INTO job_places (gate, job_id) VALUES (@hooks_of_key(job), hook_id);
        END IF;
    END IF;
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT gate FROM pgjobs_gates_of(job.id, job.tenant_id, job.batch_id, job.group_key);
    RETURN job.batch_id;
END
$$;
