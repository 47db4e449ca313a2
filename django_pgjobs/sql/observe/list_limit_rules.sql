-- list_limit_rules: list what limits allow, with the operator's overrides.
--
-- names  text[]
--
-- Returns `name`, `concurrency` and `per_period` (each null for no limit), and `period`.
SELECT limits.name,
    coalesce(limits.at_a_time_override, limits.at_a_time) AS concurrency,
    coalesce(limits.per_period_override, limits.per_period) AS per_period,
    limits.period
FROM limits
WHERE limits.name = ANY (%(names)s::text[])
