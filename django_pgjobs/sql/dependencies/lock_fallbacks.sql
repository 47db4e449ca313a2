-- lock_fallbacks: keep workers from claiming the fallbacks of jobs that are about to be redriven.
--
-- ids     bigint[]
-- caller  bigint    the job whose handler redrives, because a fallback may retry its own parent; or null
--
-- Runs after hold_cancellations, which covers the fallbacks that are still blocked on a parent.
--
-- Returns `id` of each job that can't be redriven, because its fallback is under way or locked.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH released AS MATERIALIZED (
    @fallbacks(%(ids)s::bigint[])
),
locked AS MATERIALIZED (
    SELECT job.id
    FROM jobs_active AS job
    WHERE job.id = ANY (ARRAY(SELECT released.fallback_id FROM released))
        AND NOT @is_under_way(job)
    FOR NO KEY UPDATE SKIP LOCKED
)
SELECT released.id
FROM released
WHERE released.fallback_id IS DISTINCT FROM %(caller)s::bigint
    AND released.fallback_id NOT IN (SELECT locked.id FROM locked)
