-- watch_jobs: mark jobs that have dependents, so that their workers unblock those when they finish.
--
-- ids  bigint[]
--
-- A running job may finish at this very moment, so the caller must check afterward whether it has.
--
-- Returns `id` of each job that is still unmarked because another session has locked it.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH unmarked AS MATERIALIZED (
    SELECT wanted.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    WHERE (SELECT NOT @is_watched(jobs_active) FROM jobs_active WHERE jobs_active.id = wanted.id)
),
found AS MATERIALIZED (
    SELECT job.id
    FROM unmarked
    CROSS JOIN LATERAL @try_lock_if(unmarked.id, NOT @is_watched(jobs_active)) AS job
),
marked AS (
    UPDATE jobs_active
    SET batch_id = jobs_active.id
    FROM found
    WHERE @has_id(jobs_active, found.id)
        AND NOT @is_watched(jobs_active)
)
SELECT unmarked.id FROM unmarked
EXCEPT
SELECT found.id FROM found
