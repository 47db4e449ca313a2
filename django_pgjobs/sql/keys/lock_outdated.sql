-- lock_outdated: lock the debounced jobs that were committed before some claimed ones, and still wait.
--
-- ids  bigint[]  debounced jobs that were just claimed
--
-- Overlapping transactions each write a job. A group or a limit may hold up the earlier one, which would
-- then run last, with old arguments. So the caller gives it those of the claimed job.
--
-- Returns `id` of each, and `newer_id` of the latest claimed job with its key.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH claimed AS MATERIALIZED (
    SELECT DISTINCT ON (own.gate) own.gate,
        own.place,
        own.job_id
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    JOIN job_places AS own ON own.job_id = given.id
        AND own.gate = (SELECT jobs_active.meta ->> 'key_gate' FROM jobs_active WHERE jobs_active.id = given.id)
    ORDER BY own.gate, own.place DESC
)
SELECT job.id,
    claimed.job_id AS newer_id
FROM claimed
JOIN job_places AS earlier ON earlier.gate = claimed.gate
    AND earlier.place < claimed.place
CROSS JOIN LATERAL (
    SELECT jobs_active.id
    FROM jobs_active
    WHERE jobs_active.id = earlier.job_id
        AND jobs_active.started_at IS NULL
    FOR NO KEY UPDATE SKIP LOCKED
) AS job
