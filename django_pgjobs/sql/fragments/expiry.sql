-- has_expired(job, time): whether it is too late, at a time, for a row of jobs_active to start. Never null.
-- Expiry only applies until the job's first start.
(@job.expires_at IS NOT NULL AND @job.expires_at <= @time AND @job.started_at IS NULL)

-- expired(): the fingerprint of a job that was cancelled because it had expired, as in states.EXPIRED.
'expired'

-- expiry_reason(job): the error message for a row of jobs_active that has expired.
'Expired: not started by ' || @job.expires_at::text || '.' || coalesce(' It was held by ' || @job.held_by || '.', '')
