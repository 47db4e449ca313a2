-- Whose turn it is at a limit. The latest use records that, so that all processes continue the same round robin.

-- latest_use(gate): a limit's latest row in limit_uses, if it has one. Its `last_tenant` had the last turn.
(
    SELECT newest.used_at, newest.total, newest.last_tenant
    FROM limit_uses AS newest
    WHERE newest.gate = @gate
    ORDER BY newest.used_at DESC, newest.total DESC
    LIMIT 1
)

-- next_in_line(gate, tenant): the tenant with blocked jobs that follows this one, which may be itself; null if none has any.
coalesce(
    (
        SELECT waiting.tenant_id
        FROM jobs_active AS waiting
        WHERE waiting.held_by = @gate
            AND waiting.tenant_id > @tenant
        ORDER BY waiting.tenant_id
        LIMIT 1
    ),
    (
        SELECT waiting.tenant_id
        FROM jobs_active AS waiting
        WHERE waiting.held_by = @gate
        ORDER BY waiting.tenant_id
        LIMIT 1
    )
)

-- position_in_round(tenant, last): sorts tenants in the order of their turns after the `last` one.
(@tenant <= @last, @tenant)

-- is_concurrency_lower(room): whether the jobs at a usable_room wait for its concurrency, and not for its rate.
coalesce(@room.seats < @room.uses, @room.seats IS NOT NULL)

-- record_turns(turns): write a use of cost 0 for each `gate` and `last_tenant`, if another tenant is waiting.
-- `total` and `now` must continue the latest use, so the caller needs the gate's lock.
INSERT INTO limit_uses (gate, used_at, total, cost, expires_at, last_tenant)
SELECT turn.gate,
    -- The total stays the same, so the time must advance even if the clock has gone back.
    turn.now + interval '1 microsecond',
    turn.total,
    0,
    turn.now,
    turn.last_tenant
FROM @turns AS turn
WHERE @next_in_line(turn.gate, turn.last_tenant) <> turn.last_tenant
