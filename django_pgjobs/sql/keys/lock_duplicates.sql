-- lock_duplicates: lock the jobs that are about to be replaced, skipping those that are already locked.
--
-- ids  bigint[]
--
-- Returns `id` of each that was locked.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
SELECT job.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL @try_lock(wanted.id) AS job
