-- list_unfinished_jobs: find which of the given jobs have neither finished nor expired.
--
-- ids  bigint[]     the jobs; at least one
-- now  timestamptz  null for the server's clock; only tests pass a value
--
-- The second step of firing. It is a separate statement because its snapshot must be taken after the
-- schedules were locked.
--
-- Returns `id` of each unfinished job.
-- Index   the primary key
SELECT jobs_active.id
FROM jobs_active
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
    AND NOT @is_too_late(jobs_active, coalesce(%(now)s::timestamptz, statement_timestamp()))
