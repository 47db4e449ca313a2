-- keep_outsiders: record the existing jobs that held the keys of members of a new batch.
--
-- batch_id  bigint
-- ids       bigint[]
--
-- This cannot be stored on the jobs' own rows: they may be in another batch, locked or finished.
--
-- Returns nothing.
-- Locks   only the new row.
UPDATE job_batches
SET outsiders = to_jsonb(%(ids)s::bigint[])
WHERE job_batches.id = %(batch_id)s::bigint
