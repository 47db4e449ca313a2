-- mark_superseded: note in the rows of jobs that they are superseded, which outlasts an erasure of their successor.
--
-- ids  bigint[]  jobs that were running during a replace, which has committed
--
-- Returns nothing.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active AS job
SET meta = coalesce(job.meta, '{}') || jsonb_build_object('former_key', @key_of(job))
WHERE job.id = ANY (ARRAY(
    SELECT locked.id FROM unnest(%(ids)s::bigint[]) AS wanted (id) CROSS JOIN LATERAL @try_lock(wanted.id) AS locked
))
