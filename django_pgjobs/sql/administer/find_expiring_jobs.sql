-- find_expiring_jobs: find the jobs that would have expired by a new start time.
--
-- ids  bigint[]
-- at   timestamptz  null: now
--
-- Returns `id` of each.
-- Index   jobs_active_pkey
SELECT job.id
FROM jobs_active AS job
WHERE job.id = ANY (%(ids)s::bigint[])
    AND @expires_by(job, coalesce(%(at)s::timestamptz, statement_timestamp()))
