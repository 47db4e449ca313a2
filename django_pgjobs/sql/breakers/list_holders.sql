-- list_holders: list the circuit breakers that have blocked jobs.
--
-- Returns `name` of each.
-- Index   jobs_active_lines
SELECT @gate_subject(holders.gate) AS name
FROM (@blocked_gates(@BREAKER_GATE)) AS holders
