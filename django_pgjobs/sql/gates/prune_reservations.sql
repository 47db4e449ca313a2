-- prune_reservations: delete up to `limit` reservations of jobs that have finished or were deleted.
--
-- limit  int  at least 1
--
-- Returns `job_id` of each.
-- Locks   pgjobs_reservations rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
@prune(pgjobs_reservations, NOT @is_unfinished(pgjobs_reservations.job_id))
RETURNING pgjobs_reservations.job_id
