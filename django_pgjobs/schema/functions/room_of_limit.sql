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
    SELECT room.seats, room.uses, room.most, room.period, room.total, room.used_at, room.opens_at
    FROM @limit_room(asked_gate, asked_at) AS room
$$;
