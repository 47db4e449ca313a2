-- mark_stopping: record that a worker was told to stop, for reap_leases.
--
-- worker_id  text
--
-- Returns nothing.
-- Locks   the worker's row, until commit.
UPDATE job_workers
SET is_stopping = true
WHERE job_workers.worker_id = %(worker_id)s::text
