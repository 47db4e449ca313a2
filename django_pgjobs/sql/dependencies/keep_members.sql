-- keep_members: save the outcomes of batch members whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- A batch that has neither dependents nor unfinished members is about to be pruned. Only its failures are
-- saved, in case it gets a dependent first. Like keep_parents, this runs after delete_dependencies.
--
-- Returns nothing.
-- Locks   only the new rows.
WITH batches AS MATERIALIZED (
    SELECT job_batches.id,
        pgjobs_batch_has_reader(job_batches.id) AS has_reader,
        EXISTS (SELECT FROM job_dependencies WHERE job_dependencies.parent_id = job_batches.id)
            OR @has_unfinished_member(job_batches.id) AS is_needed
    FROM job_batches
    WHERE job_batches.created_at < %(ends_at)s::timestamptz
)
INSERT INTO pgjobs_batch_outcomes (batch_id, job_id, status, fingerprint, job_name, result)
SELECT batches.id,
    member.id,
    member.status,
    member.fingerprint,
    member.job_name,
    @saved_result(member, batches.has_reader)
FROM jobs_completed AS member
JOIN batches ON batches.id = member.batch_id
WHERE @is_in_partition(member)
    AND (batches.is_needed OR batches.has_reader OR @has_failed(member))
ON CONFLICT (batch_id, job_id) DO NOTHING
