-- delete_worker: remove a stopping worker from the list of workers.
--
-- worker_id  text
--
-- Returns nothing.
DELETE FROM job_workers
WHERE job_workers.worker_id = %(worker_id)s::text
