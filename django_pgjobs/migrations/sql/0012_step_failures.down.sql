-- 0012_step_failures, backwards.

ALTER TABLE job_cursors DROP COLUMN after_step;
UPDATE pgjobs_steps SET result = NULL WHERE result = '{"$encrypted": ["00000000", "gAAAA"]}';
ALTER TABLE pgjobs_steps DROP COLUMN error, DROP COLUMN retries, DROP COLUMN topics, DROP COLUMN message;
ALTER TABLE pgjobs_messages DROP COLUMN topic, DROP COLUMN key, DROP COLUMN position;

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
    );
END
$$;
