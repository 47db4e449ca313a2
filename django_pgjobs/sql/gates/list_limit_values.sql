-- list_limit_values: read what each limit allows now, to notice when that changes.
--
-- Returns `name` and `allows`, a text that is only compared.
SELECT limits.name,
    concat_ws(
        ' ',
        coalesce(limits.at_a_time_override, limits.at_a_time, -1),
        coalesce(limits.per_period_override, limits.per_period, -1),
        limits.period
    ) AS allows
FROM limits
