-- 0006_job_names, backwards.

-- Nothing else would unblock the jobs that a pause holds.
UPDATE jobs_active
SET status = 'pending', epoch = (SELECT last_value FROM jobs_epoch), held_by = NULL
WHERE starts_with(held_by, 'job-pause ');
DROP TABLE pgjobs_job_periods;
DROP TABLE pgjobs_job_pauses;
