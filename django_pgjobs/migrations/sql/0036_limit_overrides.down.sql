-- Reverses 0036_limit_overrides.

DROP TABLE pgjobs_limit_overrides;
