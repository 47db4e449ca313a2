-- take_sweeps: delete the reminders of schedule_sweeps that are due.
--
-- limit  int  at least 1
--
-- Returns `job_id` of each.
-- Locks   job_keys rows, SKIP LOCKED, until commit.
-- Index   job_keys_pkey, jobs_active_pkey
@prune(job_keys, @is_sweep_due(job_keys)
    AND (SELECT job.cancel_requested FROM jobs_active AS job WHERE job.id = job_keys.job_id) IS NOT TRUE)
RETURNING job_keys.job_id
