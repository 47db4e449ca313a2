-- is_breaker_open: check whether a circuit breaker excuses the failure of a step, as end_attempts does for a job.
--
-- job_id   bigint
-- breaker  text    the job's circuit breaker, if that is a keyed one
--
-- Returns one boolean; no row if the job has finished.
-- Index   jobs_active_pkey
SELECT @is_breaker_open(job.job_name, %(breaker)s::text)
FROM jobs_active AS job
WHERE job.id = %(job_id)s::bigint
