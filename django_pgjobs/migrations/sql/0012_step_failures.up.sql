-- 0012_step_failures: the failures of steps, and several messages with one name.
--
-- Locks: ACCESS EXCLUSIVE on three tables, for milliseconds.

-- The position of the job's last step when the checkpoint was first saved.
ALTER TABLE job_cursors ADD COLUMN after_step integer;

ALTER TABLE pgjobs_steps
    -- JSON, possibly encrypted. Without a result, the step runs again, but not before its deadline.
    ADD COLUMN error text,
    ADD COLUMN retries integer,
    -- The names of the messages that a wait accepts, unless that is its own name, and the one that it took.
    ADD COLUMN topics jsonb,
    ADD COLUMN message text;

ALTER TABLE pgjobs_messages
    -- The name that it was sent with. After the topic's first message, `name` is "topic#key".
    ADD COLUMN topic text,
    ADD COLUMN key text,
    ADD COLUMN position integer;

CREATE OR REPLACE FUNCTION pgjobs_batch_has_reader(batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM job_dependencies AS edge
        WHERE edge.parent_id = batch
            AND NOT EXISTS (
                SELECT FROM jobs_completed AS job
                WHERE job.id = edge.job_id
                    AND (
                        job.status = 'completed'
                        OR edge.wants = 'failure' AND job.error_class = 'django_pgjobs.exceptions.DependencyNotMet'
                    )
            )
    ) OR EXISTS (SELECT FROM pgjobs_steps AS step WHERE step.awaited_id = batch AND step.finished_at IS NULL);
END
$$;
