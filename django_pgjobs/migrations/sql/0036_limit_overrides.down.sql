-- Reverses 0036_limit_overrides.

DROP FUNCTION pgjobs_override_of, pgjobs_overridden_gates;
DROP TABLE pgjobs_limit_overrides;
