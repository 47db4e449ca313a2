-- rewind_steps: delete a step and all later ones, so that they run again.
--
-- job_id  bigint
-- name    text
--
-- The messages that those steps received are deleted too, and so are their timeouts: the job waits for new ones.
--
-- Returns `name` of each step.
-- Locks   the rows, until commit.
-- Index   pgjobs_steps_pkey, pgjobs_messages_pkey
WITH steps AS (
    DELETE FROM pgjobs_steps AS step
    WHERE step.job_id = %(job_id)s::bigint
        AND step.position >= (
            SELECT chosen.position
            FROM pgjobs_steps AS chosen
            WHERE chosen.job_id = %(job_id)s::bigint
                AND chosen.name = %(name)s::text
        )
    RETURNING step.name,
        step.kind,
        step.position,
        step.finished_at,
        @message_of(step) AS message
),
-- An older checkpoint also covers work before the step, which must not be repeated.
checkpoint AS (
    UPDATE job_cursors
    SET cursor = NULL
    WHERE job_cursors.job_id = %(job_id)s::bigint
        AND job_cursors.after_step >= (SELECT min(steps.position) FROM steps)
),
messages AS (
    DELETE FROM pgjobs_messages AS message
    USING steps
    WHERE message.job_id = %(job_id)s::bigint
        AND message.name = steps.message
        AND steps.kind = 'receive'
        AND (steps.finished_at IS NOT NULL OR message.payload IS NULL)
)
SELECT steps.name
FROM steps
