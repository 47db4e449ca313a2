-- prune_uses: delete up to `limit` expired uses of rate limits.
--
-- limit  int  at least 1
--
-- A limit's latest use says whose turn is next, so it gets another minute while jobs wait at the limit.
--
-- Returns `gate` of each, deleted or not.
-- Locks   limit_uses rows, SKIP LOCKED, until commit.
-- Index   limit_uses_expiry, limit_uses_pkey
WITH expired AS MATERIALIZED (
    SELECT limit_uses.ctid,
        limit_uses.gate,
        -- Not EXISTS, for which the planner may hash all blocked jobs.
        (SELECT true FROM jobs_active WHERE jobs_active.held_by = limit_uses.gate ORDER BY jobs_active.tenant_id LIMIT 1)
            AND limit_uses.used_at = (SELECT max(other.used_at) FROM limit_uses AS other WHERE other.gate = limit_uses.gate)
            AS is_needed
    FROM limit_uses
    WHERE limit_uses.expires_at < statement_timestamp()
    ORDER BY limit_uses.expires_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
kept AS (
    UPDATE limit_uses
    SET expires_at = statement_timestamp() + interval '1 minute'
    WHERE limit_uses.ctid = ANY (ARRAY(SELECT expired.ctid FROM expired WHERE expired.is_needed))
),
deleted AS (
    DELETE FROM limit_uses
    WHERE limit_uses.ctid = ANY (ARRAY(SELECT expired.ctid FROM expired WHERE expired.is_needed IS NOT TRUE))
)
SELECT expired.gate
FROM expired
