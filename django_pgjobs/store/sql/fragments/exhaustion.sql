-- Limits that a handler has reported as exhausted. exhaust_limits describes their rows in limit_uses.

-- exhaustion_gate(gate): the name under which the reports about a limit's gate are stored.
(@EXHAUSTED_GATE || @gate_subject(@gate))

-- exhausted_until(gate, time): when a limit that is exhausted at that time opens again; null if it isn't.
(
    SELECT max(report.used_at)
    FROM limit_uses AS report
    WHERE report.gate = @exhaustion_gate(@gate)
        AND report.used_at > @time
)

-- usable_room(gate, time): like room_of_limit, but a limit that is exhausted or set to 0 has no room, even for a
-- resumed workflow or a job that costs nothing.
(
    SELECT CASE WHEN exhausted.until IS NULL AND free.is_open THEN free.seats ELSE -1 END AS seats,
        CASE WHEN exhausted.until IS NULL AND free.is_open THEN free.uses ELSE -1 END AS uses,
        free.concurrency,
        free.per_period,
        free.period,
        free.total,
        free.used_at,
        free.last_tenant,
        coalesce(exhausted.until, free.opens_at) AS opens_at
    FROM (
        SELECT @room_columns(),
            rule.at_a_time AS concurrency,
            rule.per_period,
            last.last_tenant
        FROM @limit_usage(@gate, @time)
    ) AS free
    CROSS JOIN LATERAL @exhausted_until(@gate, @time) AS exhausted (until)
    OFFSET 0
)
