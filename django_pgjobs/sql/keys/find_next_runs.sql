-- find_next_runs: find the unfinished next runs that the handlers of some unfinished jobs have enqueued.
--
-- ids  bigint[]
--
-- Returns `id` of each next run, and the `previous_id`.
-- Index   jobs_active_pkey, job_places_pkey
SELECT next_run.id, job.id AS previous_id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
JOIN jobs_active AS job ON @has_id(job, wanted.id)
CROSS JOIN LATERAL @next_runs(job) AS next_run
