-- list_vacated_limits: find up to `limit` limits that have a permit of a finished attempt.
--
-- limit  int  at least 1
--
-- unblock_limits deletes such permits, so no process has checked these limits since the attempt finished.
--
-- Returns `gate` of each.
-- Index   jobs_active_pkey
SELECT DISTINCT job_seats.gate
FROM job_seats
WHERE (SELECT jobs_active.fence_token FROM jobs_active WHERE jobs_active.id = job_seats.job_id)
    IS DISTINCT FROM job_seats.fence_token
LIMIT %(limit)s::integer
