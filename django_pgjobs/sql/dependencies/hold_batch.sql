-- hold_batch: keep a batch from ending until this transaction has.
--
-- batch_id  bigint
--
-- Comes before join_batch, whose snapshot is then younger than the lock. See pgjobs_close_batch.
--
-- Returns nothing of interest.
-- Locks   the batch's row, shared, until commit. It waits only for a session that is closing the batch.
SELECT job_batches.id
FROM job_batches
WHERE job_batches.id = %(batch_id)s::bigint
FOR KEY SHARE
