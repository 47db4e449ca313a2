-- keep_cancelled: turn cancellations for an unmet dependency into manual ones.
--
-- ids     bigint[]  other jobs are ignored
-- reason  text
--
-- These jobs then no longer come back when a parent is redriven: see find_dependents.
--
-- Returns `id`, `tenant_id`, `status` and `had_ended` (true) of each job changed.
-- Locks   jobs_completed rows, SKIP LOCKED, until commit.
-- Index   jobs_completed_pkey, in every partition
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.completed_at
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL (
        SELECT jobs_completed.id,
            jobs_completed.completed_at
        FROM jobs_completed
        WHERE jobs_completed.id = wanted.id
            AND @is_cancelled_by_parents(jobs_completed)
        LIMIT 1
        FOR UPDATE SKIP LOCKED
    ) AS job
)
UPDATE jobs_completed
SET error_class = NULL,
    error_message = %(reason)s::text,
    end_reason = @CANCELLED_END,
    cause_id = NULL
FROM found
WHERE jobs_completed.id = ANY (ARRAY(SELECT found.id FROM found))
    AND jobs_completed.id = found.id
    AND jobs_completed.completed_at = found.completed_at
RETURNING jobs_completed.id,
    jobs_completed.tenant_id,
    jobs_completed.status,
    true AS had_ended
