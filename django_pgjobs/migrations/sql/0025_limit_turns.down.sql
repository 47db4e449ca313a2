-- Reverses 0025_limit_turns.

ALTER TABLE limit_uses DROP COLUMN last_tenant;
