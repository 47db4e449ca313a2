-- find_outsiders: find which of the given jobs are unfinished and not in the batch.
--
-- batch_id  bigint
-- ids       bigint[]
--
-- Returns `id` of each.
-- Index   jobs_active_pkey
SELECT jobs_active.id
FROM jobs_active
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
    AND jobs_active.batch_id IS DISTINCT FROM %(batch_id)s::bigint
