-- read_outsiders: read the existing jobs that held the keys of members of the given batches.
--
-- ids  bigint[]  ids that are not batches are ignored
--
-- Returns `batch_id` and `job_ids` of each batch.
SELECT job_batches.id AS batch_id,
    ARRAY(SELECT jsonb_array_elements(job_batches.outsiders)::bigint) AS job_ids
FROM job_batches
WHERE job_batches.id = ANY (%(ids)s::bigint[])
