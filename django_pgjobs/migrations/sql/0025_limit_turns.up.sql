-- 0025_limit_turns: record which tenant a rate limit served last, so that all processes share one round robin.
--
-- Locks: ACCESS EXCLUSIVE on limit_uses, for milliseconds.

ALTER TABLE limit_uses ADD COLUMN last_tenant bigint;
