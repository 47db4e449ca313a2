-- find_outsiders: find the unfinished ones of some jobs that are not in a batch.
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
