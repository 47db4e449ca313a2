-- keep_outsiders: note which jobs held the keys of members of a batch that was just written.
--
-- batch_id  bigint
-- ids       bigint[]
--
-- Their own rows cannot say it: they may be in another batch, be locked, or have ended.
--
-- Returns nothing.
-- Locks   only the new row.
UPDATE job_batches
SET outsiders = to_jsonb(%(ids)s::bigint[])
WHERE job_batches.id = %(batch_id)s::bigint
