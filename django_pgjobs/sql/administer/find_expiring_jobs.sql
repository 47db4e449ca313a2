-- find_expiring_jobs: find the jobs that would have expired by a new start time.
--
-- ids  bigint[]
-- at   timestamptz  null: now
--
-- Returns `id` of each.
-- Index   jobs_active_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE (SELECT @is_too_late(job, coalesce(%(at)s::timestamptz, statement_timestamp())) FROM jobs_active AS job WHERE job.id = wanted.id)
