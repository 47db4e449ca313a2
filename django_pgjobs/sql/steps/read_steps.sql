-- read_steps: read what the earlier attempts of a job have recorded.
--
-- job_id  bigint
--
-- Run take_cursor first, which waits for a step that an earlier attempt is committing.
--
-- Returns `name`, `kind`, `position`, `awaited_id`, `timed_out` and `result` of each step.
-- Index   pgjobs_steps_pkey
SELECT step.name,
    step.kind,
    step.position,
    step.awaited_id,
    step.timed_out,
    step.result
FROM pgjobs_steps AS step
WHERE step.job_id = %(job_id)s::bigint
