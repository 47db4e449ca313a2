-- find_known_ids: find which of the given job and batch ids exist in this database.
--
-- ids  bigint[]
--
-- Returns each `id` that exists.
-- Index   jobs_active_pkey, jobs_completed_pkey in every partition
SELECT given.id
FROM unnest(%(ids)s::bigint[]) AS given (id)
WHERE coalesce(
        (SELECT jobs_active.id FROM jobs_active WHERE jobs_active.id = given.id),
        (SELECT job_batches.id FROM job_batches WHERE job_batches.id = given.id),
        (SELECT jobs_completed.id FROM jobs_completed WHERE jobs_completed.id = given.id LIMIT 1)
    ) IS NOT NULL
