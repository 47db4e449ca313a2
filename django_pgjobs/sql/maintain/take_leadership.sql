-- take_leadership: acquire or renew the leadership lease `name`; see maintenance/maintainer.py.
--
-- name       text
-- leader_id  text      unique for each process start
-- term       interval  how long leadership lasts without renewal
--
-- Returns one row with `leader_id` if the caller is the leader, and no row if another process is.
-- Locks   the row of maintenance_leader, until commit.
INSERT INTO maintenance_leader AS leader (
    name,
    leader_id,
    expires_at
)
VALUES (
    %(name)s::text,
    %(leader_id)s::text,
    clock_timestamp() + %(term)s::interval
)
ON CONFLICT (name) DO UPDATE
SET leader_id = %(leader_id)s::text,
    expires_at = clock_timestamp() + %(term)s::interval
WHERE leader.leader_id = %(leader_id)s::text
    OR leader.expires_at < clock_timestamp()
    -- The clock was set back. A holder that has died must not be waited for until it catches up.
    OR leader.expires_at > clock_timestamp() + 2 * %(term)s::interval
RETURNING leader.leader_id
