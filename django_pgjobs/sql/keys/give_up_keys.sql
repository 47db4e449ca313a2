-- give_up_keys: free the keys of children that are about to be cancelled, whether they hold or share them.
--
-- ids  bigint[]  locked by the caller
--
-- As after release_keys, a redrive restores the key.
--
-- Returns nothing.
-- Locks   the jobs' rows of job_places, until commit.
-- Index   jobs_active_pkey, job_places_pkey
WITH freed AS (
    UPDATE jobs_active AS job
    SET idempotency_key = NULL,
        meta = coalesce(job.meta, '{}') || jsonb_strip_nulls(jsonb_build_object('expired_key', job.idempotency_key))
    WHERE job.id = ANY (%(ids)s::bigint[])
    RETURNING job.id, job.meta ->> 'key_gate' AS gate
)
DELETE FROM job_places
USING freed
WHERE job_places.gate = freed.gate AND job_places.job_id = freed.id
