-- count_batch: count the members of a batch by status.
--
-- batch_id  bigint
--
-- Existing jobs that held the keys of members count too. Members that were deleted under database format 2,
-- which did not save their outcome, count as cancelled unless they had succeeded.
--
-- Returns the counts `unfinished`, `completed`, `dead` and `cancelled`.
-- Index   jobs_active_batch, jobs_completed_batch, in every partition
WITH batch AS MATERIALIZED (
    SELECT job_batches.outsiders,
        job_batches.purged
    FROM job_batches
    WHERE job_batches.id = %(batch_id)s::bigint
),
kept AS MATERIALIZED (
    SELECT outcome.status FROM pgjobs_batch_outcomes AS outcome WHERE outcome.batch_id = %(batch_id)s::bigint
),
members AS (
    SELECT kept.status FROM kept
    UNION ALL
    SELECT 'pending'::job_status AS status
    FROM jobs_active
    WHERE jobs_active.batch_id = %(batch_id)s::bigint
    UNION ALL
    SELECT jobs_completed.status
    FROM jobs_completed
    WHERE jobs_completed.batch_id = %(batch_id)s::bigint
    UNION ALL
    SELECT coalesce(
        (SELECT 'pending'::job_status FROM jobs_active WHERE jobs_active.id = outsider.id::bigint),
        (SELECT jobs_completed.status FROM jobs_completed WHERE jobs_completed.id = outsider.id::bigint LIMIT 1)
    )
    FROM batch
    CROSS JOIN jsonb_array_elements(batch.outsiders) AS outsider (id)
)
SELECT count(*) FILTER (WHERE members.status = 'pending')::integer AS unfinished,
    count(*) FILTER (WHERE members.status = 'completed')::integer AS completed,
    count(*) FILTER (WHERE members.status = 'dead')::integer AS dead,
    count(*) FILTER (WHERE members.status = 'cancelled')::integer
        + greatest(0, (SELECT batch.purged FROM batch) - (SELECT count(*)::integer FROM kept WHERE kept.status > 'completed'))
        AS cancelled
FROM members
