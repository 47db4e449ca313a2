-- hold_batch: keep a batch open until this transaction ends.
--
-- batch_id  bigint
--
-- Runs before join_batch, which then takes its snapshot after the lock. See pgjobs_close_batch.
--
-- Returns nothing useful.
-- Locks   the batch's row, shared, until commit. It waits only for a session that is closing the batch.
SELECT job_batches.id
FROM job_batches
WHERE job_batches.id = %(batch_id)s::bigint
FOR KEY SHARE
