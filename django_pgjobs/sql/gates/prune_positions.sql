-- prune_positions: delete up to `limit` group positions of jobs that have finished or were deleted.
--
-- limit  int  at least 1
--
-- These have no effect. They remain if the job was cancelled, or its worker died before deleting them.
--
-- Returns `job_id` of each.
-- Locks   job_places rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
@prune(job_places, NOT @is_unfinished(job_places.job_id))
RETURNING job_places.job_id
