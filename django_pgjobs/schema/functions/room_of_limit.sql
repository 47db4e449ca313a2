-- How many permits a limit has left.
--
-- The period is counted a little longer than declared, because a service counts calls when they arrive, after varying
-- delays. It returns no row for an unknown limit, and null for no bound. The planner inlines it.
CREATE FUNCTION room_of_limit(asked_gate text, asked_at timestamptz)
RETURNS TABLE (
    seats     bigint,
    uses      bigint,
    -- A job that needs more than there is takes all of it.
    most      integer,
    period    interval,
    total     bigint,
    used_at   timestamptz,
    -- When the oldest use is over that still counts.
    opens_at  timestamptz
)
LANGUAGE sql STABLE AS $$
    SELECT rule.at_a_time - inside.cost,
        rule.per_period - coalesce(last.total - first.total + first.cost, 0),
        greatest(1, least(rule.at_a_time, rule.per_period)),
        rule.period,
        coalesce(last.total, 0),
        last.used_at,
        first.used_at + rule.period
    FROM (
        SELECT allowed.concurrency AS at_a_time,
            allowed.per_period,
            allowed.period + least(allowed.period / 50, interval '1 s') AS period
        FROM @limit_rule(asked_gate) AS allowed
    ) AS rule
    CROSS JOIN LATERAL (
        SELECT coalesce(sum(job_seats.cost), 0)::bigint AS cost
        FROM job_seats
        WHERE job_seats.gate = asked_gate
            AND rule.at_a_time IS NOT NULL
            AND (
                SELECT jobs_active.fence_token
                FROM jobs_active
                WHERE jobs_active.id = job_seats.job_id
            ) = job_seats.fence_token
    ) AS inside
    LEFT JOIN LATERAL (
        SELECT limit_uses.total,
            limit_uses.used_at
        FROM limit_uses
        WHERE limit_uses.gate = asked_gate
            AND rule.per_period IS NOT NULL
        ORDER BY limit_uses.used_at DESC, limit_uses.total DESC
        LIMIT 1
    ) AS last ON true
    LEFT JOIN LATERAL (
        SELECT limit_uses.total,
            limit_uses.cost,
            limit_uses.used_at
        FROM limit_uses
        WHERE limit_uses.gate = asked_gate
            AND rule.per_period IS NOT NULL
            AND limit_uses.used_at > asked_at - rule.period
        ORDER BY limit_uses.used_at, limit_uses.total
        LIMIT 1
    ) AS first ON true
$$;
