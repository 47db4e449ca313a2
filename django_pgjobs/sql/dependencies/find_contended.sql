-- find_contended: find the dependents that a cancellation has missed, perhaps because a redrive has locked them.
--
-- ids  bigint[]
--
-- Returns `id` of each, and `is_redriving`: another session has a redrive open. See hold_cancellations.
-- Index   jobs_active_pkey
SELECT missed.id,
    EXISTS (
        SELECT FROM pg_locks
        WHERE pg_locks.locktype = 'advisory'
            AND pg_locks.classid = 1785881956
            AND pg_locks.pid <> pg_backend_pid()
            AND pg_locks.database = (SELECT oid FROM pg_database WHERE datname = current_database())
    ) AS is_redriving
FROM (SELECT DISTINCT edge.job_id AS id FROM job_dependencies AS edge WHERE edge.job_id = ANY (%(ids)s::bigint[])) AS missed
WHERE @is_unfinished(missed.id)
    OR missed.id IN (SELECT job.id FROM @finished_rows(%(ids)s::bigint[]) AS job WHERE @is_cancelled_by_parents(job))
