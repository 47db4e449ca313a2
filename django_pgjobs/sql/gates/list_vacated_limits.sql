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
WHERE @is_vacated(job_seats)
LIMIT %(limit)s::integer
