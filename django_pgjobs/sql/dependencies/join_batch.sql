-- join_batch: add newly inserted jobs to a batch.
--
-- batch_id  bigint
-- ids       bigint[]
--
-- Runs after hold_batch, in the transaction that inserts the jobs, so no claim has seen them. Handlers
-- find their batch in `meta`.
--
-- A member may depend on other members, and on anything older than the batch. Anything else might itself
-- depend on the batch, and neither would ever finish. A finished batch accepts no more members, because
-- its dependents have already been unblocked.
--
-- Returns `id` and `problem` (null, 'unknown', 'ended' or 'circle') of each. On a problem, the caller rolls back.
-- Locks   only new rows.
-- Index   jobs_active_pkey, jobs_active_batch, jobs_completed_batch
WITH batch AS MATERIALIZED (
    SELECT found.is_over
            AND (SELECT job_batches.id FROM job_batches WHERE job_batches.id = %(batch_id)s::bigint) IS NULL AS is_unknown,
        found.is_over
            AND (
                (SELECT job_batches.is_closed FROM job_batches WHERE job_batches.id = %(batch_id)s::bigint)
                OR EXISTS (SELECT FROM jobs_completed WHERE jobs_completed.batch_id = %(batch_id)s::bigint)
                OR EXISTS (SELECT FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = %(batch_id)s::bigint)
            ) AS has_ended
    FROM (
        SELECT (
            SELECT member.id
            FROM jobs_active AS member
            WHERE member.batch_id = %(batch_id)s::bigint
                AND @is_member(member)
            ORDER BY member.id
            LIMIT 1
        ) IS NULL AS is_over
    ) AS found
)
UPDATE jobs_active
SET batch_id = %(batch_id)s::bigint,
    meta = coalesce(jobs_active.meta, '{}') || jsonb_build_object('batch', %(batch_id)s::bigint),
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM batch
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
RETURNING jobs_active.id,
    CASE
        WHEN batch.is_unknown THEN 'unknown'
        WHEN batch.has_ended THEN 'ended'
        WHEN EXISTS (
            SELECT FROM job_dependencies
            WHERE job_dependencies.job_id = jobs_active.id
                AND job_dependencies.parent_id >= %(batch_id)s::bigint
                AND (
                    job_dependencies.is_batch
                    OR (
                        SELECT parent.batch_id IS DISTINCT FROM %(batch_id)s::bigint
                        FROM jobs_active AS parent
                        WHERE parent.id = job_dependencies.parent_id
                    )
                )
        ) THEN 'circle'
    END AS problem
