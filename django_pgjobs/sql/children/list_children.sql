-- list_children: list the unfinished children of workflows.
--
-- ids  bigint[]  the workflows; null for the children of any workflow that have not been asked to stop
--
-- This scans the table. No index has the link, because every job would pay for it.
--
-- Returns `id` of each.
SELECT job.id
FROM jobs_active AS job
WHERE job.meta ? 'workflows'
    AND coalesce(job.meta -> 'workflows' ?| (%(ids)s::bigint[])::text[], NOT job.cancel_requested)
ORDER BY job.id
