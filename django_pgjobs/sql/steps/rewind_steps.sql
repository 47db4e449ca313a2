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
        step.finished_at
),
messages AS (
    DELETE FROM pgjobs_messages AS message
    USING steps
    WHERE message.job_id = %(job_id)s::bigint
        AND message.name = steps.name
        AND steps.kind = 'receive'
        AND (steps.finished_at IS NOT NULL OR message.payload IS NULL)
)
SELECT steps.name
FROM steps
