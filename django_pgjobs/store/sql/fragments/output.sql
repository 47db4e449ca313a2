-- A job's output is what its latest claim has written, after what is kept from earlier ones. So a retry starts over
-- without a statement of its own. Text is kept if its step has finished, or if it follows a finished step and the
-- workflow got past it. A step that a later claim finished has run again, so its older text isn't kept.

-- earlier_output(job): the rows from before the latest of a job's `claims`, with `is_kept`.
(
    SELECT piece.ctid AS address, piece.claim, piece.number, piece.step, piece.in_step, piece.is_cut, piece.text,
        piece.plain_length, piece.is_discard,
        bool_or(piece.in_step OR piece.is_closed) OVER (PARTITION BY piece.claim, piece.step, piece.in_step)
            AND (piece.step = 0 OR (@claims_by_position(@job) -> piece.step::text)::integer <= piece.claim) IS TRUE AS is_kept
    FROM pgjobs_output AS piece
    WHERE piece.job_id = @job.id
        AND piece.claim < @job.claims
)

-- claims_by_position(job): the claim that finished each step. Positions have no index, so a join would be quadratic.
(SELECT jsonb_object_agg(step.position, step.claim) FROM pgjobs_steps AS step WHERE step.job_id = @job.id AND step.result IS NOT NULL)
