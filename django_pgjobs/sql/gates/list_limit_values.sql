-- list_limit_values: read the effective values of each limit, to detect changes.
--
-- Returns `name` and `allows`, a string that is only meant for comparison.
SELECT limits.name,
    concat_ws(
        ' ',
        coalesce(limits.at_a_time_override, limits.at_a_time, -1),
        coalesce(limits.per_period_override, limits.per_period, -1),
        limits.period
    ) AS allows
FROM limits
