-- read_options: read the options of jobs that enqueues have resolved to.
--
-- ids  bigint[]
--
-- Returns `id`, `queue`, `priority`, `created_at`, `started_at`, `scheduled_at`, `expires_at` and `meta` of each.
-- Index   jobs_active_pkey
SELECT job.id, job.queue_name AS queue, job.priority,
    job.created_at, job.started_at, job.scheduled_at, job.expires_at, job.meta::text AS meta
FROM jobs_active AS job
WHERE job.id = ANY (%(ids)s::bigint[])
