-- start_attempts: record that the handler of jobs with max_attempts = 1 is about to be called.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
--
-- Safe to repeat. See fragments/starts.sql.
--
-- Returns the `id` of each job that may start. The others have lost their lease, or their row is locked.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id
    FROM @given_claims()
    CROSS JOIN LATERAL @try_lock_if(given.id, jobs_active.fence_token = given.fence_token) AS job
)
UPDATE jobs_active
SET @use_only_attempt()
WHERE jobs_active.id = ANY (ARRAY(SELECT held.id FROM held))
    AND @commits_durably()
RETURNING jobs_active.id
