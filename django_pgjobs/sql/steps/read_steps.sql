-- read_steps: read what the earlier attempts of a job have recorded.
--
-- job_id  bigint
--
-- Run take_cursor first, which waits for a step that an earlier attempt is committing.
--
-- Returns the fields of store.steps.Step for each step, in the order in which they finished.
-- Index   pgjobs_steps_pkey
SELECT step.name,
    step.kind,
    step.position,
    step.awaited_id,
    step.timed_out,
    step.result,
    step.error,
    coalesce(step.retries, 0) AS retries,
    nullif(ARRAY(SELECT jsonb_array_elements_text(step.topics)), '{}') AS topics,
    step.message,
    step.deadline - statement_timestamp() AS time_left,
    step.finished_at IS NOT NULL AS has_ended,
    true AS is_stored
FROM pgjobs_steps AS step
WHERE step.job_id = %(job_id)s::bigint
ORDER BY step.finished_at, step.position
