-- count_batch: count the members of a batch by status.
--
-- batch_id  bigint
--
-- Existing jobs that held the keys of members count too. Members that were deleted under database format 2,
-- which did not save their outcome, count as cancelled unless they had succeeded.
--
-- Returns the counts `unfinished`, `completed`, `dead`, `cancelled` and, of those, `unneeded`.
-- Index   jobs_active_batch, jobs_completed_batch, in every partition
WITH batch AS MATERIALIZED (
    SELECT job_batches.outsiders,
        job_batches.purged
    FROM job_batches
    WHERE job_batches.id = %(batch_id)s::bigint
),
kept AS MATERIALIZED (
    SELECT saved.status, saved.fingerprint FROM pgjobs_batch_outcomes AS saved WHERE saved.batch_id = %(batch_id)s::bigint
),
outsiders AS MATERIALIZED (
    SELECT jsonb_array_elements(batch.outsiders)::bigint AS id FROM batch
),
members AS (
    SELECT kept.status, kept.fingerprint FROM kept
    UNION ALL
    SELECT 'pending', NULL FROM jobs_active WHERE jobs_active.batch_id = %(batch_id)s::bigint
    UNION ALL
    SELECT job.status, @fingerprint_if_cancelled(job, '-infinity')
    FROM jobs_completed AS job
    WHERE job.batch_id = %(batch_id)s::bigint
    UNION ALL
    SELECT 'pending', NULL FROM outsiders WHERE @is_unfinished(outsiders.id)
    UNION ALL
    SELECT job.status, job.fingerprint FROM @finished_jobs(ARRAY(SELECT outsiders.id FROM outsiders)) AS job
)
SELECT count(*) FILTER (WHERE members.status = 'pending')::integer AS unfinished,
    count(*) FILTER (WHERE members.status = 'completed')::integer AS completed,
    count(*) FILTER (WHERE members.status = 'dead')::integer AS dead,
    count(*) FILTER (WHERE members.status = 'cancelled')::integer
        + greatest(0, (SELECT batch.purged FROM batch) - (SELECT count(*)::integer FROM kept WHERE @has_failed(kept)))
        AS cancelled,
    count(*) FILTER (WHERE members.status = 'cancelled' AND @is_unneeded(members))::integer AS unneeded
FROM members
