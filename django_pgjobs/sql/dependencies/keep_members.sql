-- keep_members: save the outcomes of batch members whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Only for batches that have dependents, finished or not. Like keep_parents, it runs after delete_dependencies.
--
-- Returns nothing.
-- Locks   only the new rows.
WITH batches AS MATERIALIZED (
    SELECT job_batches.id,
        pgjobs_batch_has_reader(job_batches.id) AS has_reader
    FROM job_batches
    WHERE job_batches.created_at < %(ends_at)s::timestamptz
        AND EXISTS (SELECT FROM job_dependencies WHERE job_dependencies.parent_id = job_batches.id)
)
INSERT INTO pgjobs_batch_outcomes (batch_id, job_id, status, job_name, result)
SELECT batches.id,
    member.id,
    member.status,
    member.job_name,
    CASE WHEN batches.has_reader THEN member.result END
FROM jobs_completed AS member
JOIN batches ON batches.id = member.batch_id
WHERE member.completed_at >= coalesce(%(starts_at)s::timestamptz, '-infinity')
    AND member.completed_at < %(ends_at)s::timestamptz
ON CONFLICT (batch_id, job_id) DO NOTHING
