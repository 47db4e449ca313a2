-- wait_for_duplicates: lock the jobs that have one key, and wait for the sessions that have locked them.
--
-- ids  bigint[]  ascending
--
-- The caller holds no higher key: see producer/key_order.py.
--
-- Returns `id` of each that is still unfinished.
-- Locks   jobs_active rows, waiting, until commit.
-- Index   jobs_active_pkey
SELECT job.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT jobs_active.id
    FROM jobs_active
    WHERE jobs_active.id = wanted.id
    FOR NO KEY UPDATE
) AS job
