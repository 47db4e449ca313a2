-- count_batch: how far a batch has come.
--
-- batch_id  bigint
--
-- Jobs that held the keys of members count too. Members that were purged without success count as cancelled.
--
-- Returns `unfinished`, `completed`, `dead` and `cancelled`: how many of its members are so.
-- Index   jobs_active_batch, jobs_completed_batch, in every partition
WITH batch AS MATERIALIZED (
    SELECT job_batches.outsiders,
        job_batches.purged
    FROM job_batches
    WHERE job_batches.id = %(batch_id)s::bigint
),
members AS (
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
        + coalesce((SELECT batch.purged FROM batch), 0) AS cancelled
FROM members
