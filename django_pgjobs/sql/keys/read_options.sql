-- read_options: read the options of jobs that have just been given new arguments.
--
-- ids  bigint[]
--
-- Returns `id`, `queue`, `priority`, `scheduled_at`, `expires_at` and `meta` of each.
-- Index   jobs_active_pkey
SELECT job.id, job.queue_name AS queue, job.priority, job.scheduled_at, job.expires_at, job.meta::text AS meta
FROM jobs_active AS job
WHERE job.id = ANY (%(ids)s::bigint[])
