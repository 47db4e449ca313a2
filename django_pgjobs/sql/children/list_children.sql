-- list_children: list the unfinished children of workflows.
--
-- ids  bigint[]  the workflows; null for the children of any workflow that have not been asked to stop
--
-- Returns `id` of each.
-- Index   none has the link, because every job would pay for it
SELECT job.id
FROM jobs_active AS job
WHERE job.meta ? 'workflows'
    AND coalesce(job.meta -> 'workflows' ?| (%(ids)s::bigint[])::text[], NOT job.cancel_requested)
ORDER BY job.id
