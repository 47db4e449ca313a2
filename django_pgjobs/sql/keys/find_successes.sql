-- find_successes: which of some finished jobs have succeeded, as far as the history goes back.
--
-- ids    bigint[]
-- since  timestamptz  none has finished before, so that earlier partitions are left out
--
-- Returns `id` of each.
-- Index   jobs_completed_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE @keeps_key(wanted.id, %(since)s::timestamptz)
