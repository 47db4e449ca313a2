-- Enqueues a finished job's hook, and records the gates that may have opened.
--
-- Each statement that moves jobs to the history calls it for each row, so the end and its consequences commit together.
-- It returns the job's batch_id. A trigger would also fire when history is restored or moved.
CREATE FUNCTION pgjobs_after_end(job jobs_completed) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    hook_id bigint;
BEGIN
    IF job.status <> 'completed' THEN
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
