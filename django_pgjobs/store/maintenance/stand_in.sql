-- maintain/take_stand_in_lease: acquire or renew the lease `name`, unless another process holds any lease.
--
-- name       text
-- leader_id  text      unique for each process start
-- term       interval  how long leadership lasts without renewal
--
-- Returns one row with `leader_id` if the caller is the leader, and no row if another process is.
-- Locks   the row of maintenance_leader, until commit. A standby locks nothing.
INSERT INTO maintenance_leader AS leader (
    name,
    leader_id,
    expires_at
)
SELECT %(name)s::text,
    %(leader_id)s::text,
    clock_timestamp() + %(term)s::interval
WHERE NOT EXISTS (
    SELECT FROM maintenance_leader AS other
    WHERE NOT @is_open_to(other, %(leader_id)s::text, %(term)s::interval)
)
ON CONFLICT (name) DO UPDATE
SET leader_id = excluded.leader_id,
    expires_at = excluded.expires_at
WHERE @is_open_to(leader, %(leader_id)s::text, %(term)s::interval)
RETURNING leader.leader_id


-- maintain/record_standing_in: note that a stand-in is the leader, and start its week if that hasn't begun.
--
-- longest_gap  interval  a longer time between two calls had no stand-in, and postpones the week's start
--
-- Returns `elapsed`, the time since the week's start.
-- Locks   the row of pgjobs_maintenance, until commit.
INSERT INTO pgjobs_maintenance AS state (
    stand_in_since,
    stand_in_seen_at
)
VALUES (
    statement_timestamp(),
    statement_timestamp()
)
ON CONFLICT (id) DO UPDATE
SET stand_in_since = CASE
        WHEN state.stand_in_since IS NULL THEN excluded.stand_in_since
        WHEN excluded.stand_in_seen_at - state.stand_in_seen_at > %(longest_gap)s::interval
            THEN excluded.stand_in_seen_at - (state.stand_in_seen_at - state.stand_in_since)
        ELSE state.stand_in_since
    END,
    stand_in_seen_at = excluded.stand_in_seen_at
RETURNING state.stand_in_seen_at - state.stand_in_since AS elapsed


-- maintain/forget_standing_in: make the next stand-in start its week again.
--
-- Returns nothing.
-- Locks   the row of pgjobs_maintenance if a week has begun, until commit.
UPDATE pgjobs_maintenance
SET stand_in_since = NULL,
    stand_in_seen_at = NULL
WHERE pgjobs_maintenance.stand_in_since IS NOT NULL
