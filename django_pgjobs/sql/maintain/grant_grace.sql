-- grant_grace: extend every running lease to at least `grace` from now.
--
-- grace  interval     usually a whole lease
-- now    timestamptz  null for the server's clock
--
-- The reaper runs this after a period in which workers may have been unable to renew: a server outage, a
-- pause of the reaper or a clock jump. Without it, a server restart would run every job in flight twice.
--
-- Returns `id` of each lease that was extended.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_running
WITH short AS MATERIALIZED (
    SELECT jobs_active.id,
        jobs_active.fence_token
    FROM jobs_active
    WHERE @is_running(jobs_active)
        AND jobs_active.lease_expires < coalesce(%(now)s::timestamptz, statement_timestamp()) + %(grace)s::interval
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE jobs_active
SET lease_expires = coalesce(%(now)s::timestamptz, clock_timestamp()) + %(grace)s::interval
FROM short
WHERE @has_id(jobs_active, short.id)
    AND jobs_active.fence_token = short.fence_token
    AND jobs_active.status = 'running'
RETURNING jobs_active.id
