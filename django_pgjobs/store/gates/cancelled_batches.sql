-- dependencies/mark_batch_cancelled: record that a batch is cancelled, if it has an unfinished member.
--
-- batch_id  bigint
-- tenants   bigint[]  whose members it applies to, in addition to those of an earlier call; null for all
--
-- This doesn't wait for transactions that are adding members, which may stay open as long as a handler runs.
-- Admission cancels what they commit.
--
-- Returns the batch's `id`, if it was marked.
-- Locks   the batch's row, waiting, until commit. A producer that adds to the batch doesn't conflict.
-- Index   job_batches_pkey, jobs_active_batch
UPDATE job_batches
SET cancelled_at = statement_timestamp(),
    cancelled_tenants = CASE
        WHEN job_batches.cancelled_at IS NULL THEN %(tenants)s::bigint[]
        WHEN job_batches.cancelled_tenants IS NOT NULL AND %(tenants)s::bigint[] IS NOT NULL
            THEN ARRAY(SELECT DISTINCT unnest(job_batches.cancelled_tenants || %(tenants)s::bigint[]))
    END
WHERE job_batches.id = %(batch_id)s::bigint
    AND (
        SELECT member.id
        FROM jobs_active AS member
        WHERE member.batch_id = %(batch_id)s::bigint
            AND @is_of_tenants(member)
        ORDER BY member.id
        LIMIT 1
    ) IS NOT NULL
RETURNING job_batches.id


-- dependencies/list_unfinished_members: list the next unfinished members of a batch.
--
-- batch_id  bigint
-- tenants   bigint[]  null: any
-- after_id  bigint    the last id from the previous call; 0 for the first call
-- limit     int       at least 1
--
-- Returns `id` of each, ascending.
-- Index   jobs_active_batch
SELECT member.id
FROM jobs_active AS member
WHERE member.batch_id = %(batch_id)s::bigint
    AND member.id > %(after_id)s::bigint
    AND @is_of_tenants(member)
ORDER BY member.id
-- The subquery hides the value from the planner, which without statistics would sort the whole batch for each page.
LIMIT (SELECT %(limit)s::integer)


-- dependencies/find_cancelled_batches: find which of some batches are cancelled.
--
-- ids  bigint[]  ids that are not batches are ignored
--
-- Returns `id` and `cancelled_tenants` of each.
-- Index   job_batches_pkey
SELECT job_batches.id,
    job_batches.cancelled_tenants
FROM job_batches
WHERE job_batches.id = ANY (%(ids)s::bigint[])
    AND job_batches.cancelled_at IS NOT NULL


-- dependencies/clear_batch_cancellations: let cancelled batches run their members again.
--
-- ids  bigint[]
--
-- Returns nothing.
-- Locks   job_batches rows, waiting, in ascending id order, until commit.
-- Index   job_batches_pkey
UPDATE job_batches
SET cancelled_at = NULL,
    cancelled_tenants = NULL
WHERE job_batches.id = ANY (
        ARRAY(
            SELECT batch.id
            FROM job_batches AS batch
            WHERE batch.id = ANY (%(ids)s::bigint[])
            ORDER BY batch.id
            FOR NO KEY UPDATE
        )
    )
