-- read_breakers: read the state of each breaker, and the recent outcomes of its jobs.
--
-- now  timestamptz  null for the server's clock; only tests pass a value
--
-- Outcomes are counted since the last state change; for a closed breaker, only within its period.
--
-- Returns for each breaker `name`, `keyed_by`, `state`, `reason`, `job_names`, `is_due` (probes are due),
-- `failure_ratio`, `minimum`, `period`, `cooldown`, `probes`, `successes`, `failures`, `changed_for` (the
-- time since it opened or closed) and `retry_in` (the time until the next probes, or null).
SELECT breakers.name,
    breakers.keyed_by,
    breakers.state,
    breakers.reason,
    breakers.job_names,
    coalesce(breakers.retry_at <= coalesce(%(now)s::timestamptz, clock_timestamp()), false) AS is_due,
    @breaker_options(breakers),
    counted.successes,
    counted.failures,
    coalesce(%(now)s::timestamptz, clock_timestamp()) - coalesce(breakers.opened_at, breakers.changed_at) AS changed_for,
    breakers.retry_at - coalesce(%(now)s::timestamptz, clock_timestamp()) AS retry_in
FROM breakers
CROSS JOIN LATERAL @recent_outcomes(breakers, coalesce(%(now)s::timestamptz, clock_timestamp())) AS counted
ORDER BY breakers.name
