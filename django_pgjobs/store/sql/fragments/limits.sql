-- What a limit allows, with the overrides for all jobs, for a tenant and for a key.

-- narrowed(wide, narrow): which of two overrides applies. The narrower one does, but it can't lift a pause.
CASE WHEN @wide = 0 THEN 0 ELSE coalesce(@narrow, @wide) END

-- limit_rule(gate): the numbers that apply at a limit's gate. No row if the limit is unknown.
(
    SELECT declared.name,
        coalesce(@narrowed(declared.at_a_time_override, own.concurrency), declared.at_a_time) AS concurrency,
        coalesce(@narrowed(declared.per_period_override, own.per_period), declared.per_period) AS per_period,
        declared.period,
        coalesce(own.concurrency, own.per_period) IS NOT NULL AS has_override,
        least(own.concurrency, own.per_period, 1) = 0 AS is_key_paused
    FROM limits AS declared
    CROSS JOIN pgjobs_override_of(@gate) AS own
    WHERE declared.name = split_part(@gate_subject(@gate), '/', 1)
)
