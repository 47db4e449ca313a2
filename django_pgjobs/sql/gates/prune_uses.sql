-- prune_uses: delete up to `limit` expired uses of rate limits.
--
-- limit  int  at least 1
--
-- Returns `gate` of each.
-- Locks   limit_uses rows, SKIP LOCKED, until commit.
@prune_before(limit_uses, expires_at, clock_timestamp())
RETURNING limit_uses.gate
