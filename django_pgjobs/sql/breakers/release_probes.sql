-- release_probes: unblock up to `limit` jobs of a half-open breaker, to test the service that they call.
--
-- breaker  text
-- limit    int   at least 1
--
-- Jobs with the fewest claims come first, so that jobs take turns and one that always fails cannot keep the
-- breaker open. Jobs with a single attempt come last, because a failure would leave them dead. Jobs that
-- cannot be claimed right now are skipped.
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_held_by
WITH picked AS MATERIALIZED (
    SELECT jobs_active.ctid
    FROM jobs_active
    WHERE jobs_active.held_by = @BREAKER_GATE || %(breaker)s::text
        AND NOT @has_expired(jobs_active, clock_timestamp())
        AND jobs_active.queue_name <> ALL (
            ARRAY(SELECT queue_config.queue_name FROM queue_config WHERE queue_config.paused)
        )
        AND jobs_active.tenant_id <> ALL (
            ARRAY(SELECT tenant_config.tenant_id FROM tenant_config WHERE tenant_config.max_concurrent_jobs = 0)
        )
    ORDER BY jobs_active.max_attempts = 1,
        jobs_active.claims,
        jobs_active.id
    LIMIT %(limit)s::integer
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE jobs_active
SET @unblock(),
    is_probe = true
WHERE jobs_active.ctid = ANY (ARRAY(SELECT picked.ctid FROM picked))
    AND jobs_active.locked_at IS NULL
RETURNING jobs_active.queue_name
