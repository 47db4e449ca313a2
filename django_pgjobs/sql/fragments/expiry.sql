-- expires_by(job, time): whether a row of jobs_active would have expired by a start time; null if it has no expiry.
(@job.expires_at <= @time AND @job.started_at IS NULL)
