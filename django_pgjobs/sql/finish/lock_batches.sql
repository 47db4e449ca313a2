-- lock_batches: lock the batches that a job belongs to, so that hand_over_dependents doesn't skip it.
--
-- id  bigint  a running job, which the caller has locked
--
-- Returns nothing useful.
-- Locks   job_batches rows, waiting, in ascending id order, until commit. A producer that adds to a batch doesn't conflict.
SELECT job_batches.id
FROM job_batches
WHERE job_batches.id = ANY (ARRAY(
    SELECT job.batch_id FROM jobs_active AS job WHERE job.id = %(id)s::bigint
    UNION ALL
    SELECT other.id FROM job_batches AS other WHERE other.outsiders <> '[]' AND other.outsiders @> to_jsonb(%(id)s::bigint)
))
ORDER BY job_batches.id
FOR NO KEY UPDATE
