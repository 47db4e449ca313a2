-- prune_uses: delete up to `limit` expired uses of rate limits.
--
-- limit  int  at least 1
--
-- Returns `gate` of each.
-- Locks   limit_uses rows, SKIP LOCKED, until commit.
WITH gone AS MATERIALIZED (
    SELECT limit_uses.ctid
    FROM limit_uses
    WHERE limit_uses.expires_at < clock_timestamp()
    ORDER BY limit_uses.expires_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM limit_uses
WHERE limit_uses.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
RETURNING limit_uses.gate
