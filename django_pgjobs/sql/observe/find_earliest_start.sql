-- find_earliest_start: find how far back list_snoozing_jobs has to read attempts, so that it plans no older partition.
--
-- snoozes  int  as for list_snoozing_jobs
-- walked   int
--
-- Returns `started_at`, which is null if no job has been claimed often enough.
-- Index   jobs_active_pkey, jobs_active_waiting
SELECT min(job.started_at) AS started_at FROM (@oldest_and_next_jobs()) AS job WHERE job.claims >= %(snoozes)s::integer
