-- watch_jobs: mark jobs that others wait for, so that their workers look for those at the end.
--
-- ids  bigint[]
--
-- The mark is a batch of its own for a job that is in none. One that is running may end just now: so look
-- afterwards whether it has.
--
-- Returns `id` of each job that still has no mark, because another session has locked it.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH unmarked AS MATERIALIZED (
    SELECT wanted.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    WHERE (SELECT jobs_active.batch_id IS NULL FROM jobs_active WHERE jobs_active.id = wanted.id)
),
found AS MATERIALIZED (
    SELECT job.id
    FROM unmarked
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = unmarked.id
            AND jobs_active.batch_id IS NULL
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
marked AS (
    UPDATE jobs_active
    SET batch_id = jobs_active.id
    FROM found
    WHERE jobs_active.id = found.id
        AND jobs_active.batch_id IS NULL
)
SELECT unmarked.id FROM unmarked
EXCEPT
SELECT found.id FROM found
