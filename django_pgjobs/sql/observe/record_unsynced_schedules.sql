-- record_unsynced_schedules: store which schedules differ between a worker's code and the database.
--
-- worker_id  text
-- owner      text    the worker's codebase
-- names      text[]  sorted; empty if none differs
--
-- Returns `worker_id`, or no row if nothing has changed or the worker isn't registered.
-- Locks   the worker's row, until commit.
UPDATE job_workers
SET schedule_owner = %(owner)s::text,
    unsynced_schedules = %(names)s::text[],
    unsynced_since = CASE
        WHEN cardinality(%(names)s::text[]) > 0 THEN coalesce(job_workers.unsynced_since, clock_timestamp())
    END
WHERE job_workers.worker_id = %(worker_id)s::text
    AND job_workers.unsynced_schedules IS DISTINCT FROM %(names)s::text[]
RETURNING job_workers.worker_id
