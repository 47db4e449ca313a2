-- list_unfinished_jobs: find which of the given jobs have not finished.
--
-- ids  bigint[]  the jobs; at least one
--
-- The second step of firing. It is a separate statement because its snapshot must be taken after the
-- schedules were locked.
--
-- Returns `id` of each unfinished job.
-- Index   the primary key
SELECT jobs_active.id
FROM jobs_active
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
