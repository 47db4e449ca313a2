-- prune_permits: delete up to `limit` permits of finished attempts.
--
-- limit  int  at least 1
--
-- These no longer count toward their limit. They remain if the worker died before deleting them and
-- the limit has not been checked since.
--
-- Returns `job_id` of each.
-- Locks   job_seats rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
@prune(job_seats, @is_vacated(job_seats))
RETURNING job_seats.job_id
