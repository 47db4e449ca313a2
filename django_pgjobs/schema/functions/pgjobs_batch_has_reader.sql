-- Whether a job could still read the outcomes of a batch, perhaps after a redrive.
--
-- A job that was cancelled because nothing failed can't.
CREATE FUNCTION pgjobs_batch_has_reader(batch bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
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
