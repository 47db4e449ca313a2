-- keep_members: record how members of batches have ended, before their history is dropped.
--
-- starts_at  timestamptz  of that history; null for its beginning
-- ends_at    timestamptz
--
-- Only for batches that a job waits or has waited for. Runs after forget_dependencies, as keep_parents does.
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
