-- find_contended: find the jobs that a cancellation has missed because another session had locked them.
--
-- ids  bigint[]
--
-- Returns `id` of each, and `is_redriving`: it is a dependent, and another session has a redrive open. See hold_cancellations.
-- Index   jobs_active_pkey
SELECT missed.id,
    missed.is_dependent AND EXISTS (
        SELECT FROM pg_locks
        WHERE pg_locks.locktype = 'advisory'
            AND pg_locks.classid = 1785881956
            AND pg_locks.pid <> pg_backend_pid()
            AND pg_locks.database = (SELECT oid FROM pg_database WHERE datname = current_database())
    ) AS is_redriving
FROM (
    SELECT given.id,
        (SELECT true FROM job_dependencies AS edge WHERE edge.job_id = given.id LIMIT 1) IS NOT NULL AS is_dependent
    FROM unnest(%(ids)s::bigint[]) AS given (id)
) AS missed
WHERE @is_unfinished(missed.id)
    OR missed.is_dependent AND missed.id IN (SELECT job.id FROM @finished_rows(%(ids)s::bigint[]) AS job WHERE @is_cancelled_by_parents(job))
