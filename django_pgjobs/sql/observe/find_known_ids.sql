-- find_known_ids: find which of the given job and batch ids exist in this database.
--
-- ids  bigint[]
--
-- Returns each `id` that exists.
-- Index   jobs_active_pkey
SELECT given.id
FROM unnest(%(ids)s::bigint[]) AS given (id)
WHERE @is_unfinished(given.id)
    OR @is_batch(given.id)
    OR given.id IN (
        SELECT ended.id
        FROM @finished_jobs(ARRAY(SELECT other FROM unnest(%(ids)s::bigint[]) AS other WHERE NOT @is_batch(other))) AS ended
    )
