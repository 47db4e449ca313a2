-- What a limit allows, with the overrides for all jobs, for a tenant and for a key.

-- narrowed(wide, narrow): which of two overrides applies. The narrower one does, but it can't lift a pause.
CASE WHEN @wide = 0 THEN 0 ELSE coalesce(@narrow, @wide) END

-- limit_rule(gate): the numbers that apply at a limit's gate. No row if the limit is unknown.
-- A schedule's limit is built in, so it has no row in `limits` and no overrides.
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
        AND NOT starts_with(@gate, @SCHEDULE_GATE)
    UNION ALL
    SELECT NULL, 1, NULL, interval '1 minute', false, false
    WHERE starts_with(@gate, @SCHEDULE_GATE)
)

-- taken_by(cost, room): how many concurrency permits (`seats`) and rate permits (`uses`) a job
-- takes from a usable_room.
-- The concurrency and the rate each cap the cost separately. So a job that costs more than one of them allows can still
-- start, and pays its full cost to the other.
(SELECT least(@cost, @room.concurrency) AS seats, least(@cost, @room.per_period) AS uses)

-- limit_room(gate, time): the columns of room_of_limit.
(
    SELECT @room_columns()
    FROM @limit_usage(@gate, @time)
)

-- room_columns(): the free capacity of a limit, computed from limit_usage. `is_open` is false if the limit is set to 0.
-- `most`, the lower of the two numbers, is a column of the function room_of_limit. No statement reads it.
rule.at_a_time - inside.cost AS seats,
    rule.per_period - coalesce(last.total - first.total + first.cost, 0) AS uses,
    greatest(1, least(rule.at_a_time, rule.per_period)) AS most,
    rule.period,
    coalesce(last.total, 0) AS total,
    last.used_at,
    first.used_at + rule.period AS opens_at,
    least(rule.at_a_time, rule.per_period, 1) > 0 AS is_open

-- limit_usage(gate, time): a limit's `rule`, the permits held `inside` it, its `last` use, and the `first` that still counts.
(
    SELECT allowed.concurrency AS at_a_time,
        allowed.per_period,
        allowed.period + least(allowed.period / 50, interval '1 s') AS period
    FROM @limit_rule(@gate) AS allowed
) AS rule
CROSS JOIN LATERAL (
    SELECT coalesce(sum(job_seats.cost), 0)::bigint AS cost
    FROM job_seats
    WHERE job_seats.gate = @gate
        AND rule.at_a_time IS NOT NULL
        AND (
            SELECT jobs_active.fence_token
            FROM jobs_active
            WHERE jobs_active.id = job_seats.job_id
        ) = job_seats.fence_token
) AS inside
LEFT JOIN LATERAL @latest_use(@gate) AS last ON true
LEFT JOIN LATERAL (
    SELECT limit_uses.total,
        limit_uses.cost,
        limit_uses.used_at
    FROM limit_uses
    WHERE limit_uses.gate = @gate
        AND rule.per_period IS NOT NULL
        AND limit_uses.used_at > @time - rule.period
    ORDER BY limit_uses.used_at, limit_uses.total
    LIMIT 1
) AS first ON true

-- last_use_to_expire(gate, room, others, time): the use that must expire before at most `others` permits
-- of a rate are in use.
(
    SELECT counted.used_at, counted.total
    FROM limit_uses AS counted
    WHERE counted.gate = @gate
        AND counted.used_at > @time - @room.period
        AND counted.total >= @room.total - @others
    ORDER BY counted.used_at, counted.total
    LIMIT 1
)

-- is_key_capped(rule): whether a limit_rule lets a tenant's or key's jobs run, but allows them less than the others.
(least(@rule.concurrency, @rule.per_period) > 0 AND EXISTS (
    SELECT
    FROM limits AS general
    WHERE general.name = @rule.name
        AND (@rule.concurrency < coalesce(general.at_a_time_override, general.at_a_time, 2147483647)
            OR @rule.per_period < coalesce(general.per_period_override, general.per_period, 2147483647))
))
