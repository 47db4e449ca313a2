-- read_limit_capacity: read the free capacity of a limit, and which jobs hold its permits.
--
-- gate   text  'limit NAME' or 'limit NAME/KEY'
-- spare  int   how much of the rate may be in use when the job in question starts
--
-- Returns one row, or none if the limit does not exist; see LimitCapacity for the columns.
-- Index   jobs_active_pkey, limit_uses_pkey
SELECT room.seats,
    room.uses,
    (
        SELECT min(limit_uses.used_at) + room.period - clock.now
        FROM limit_uses
        WHERE limit_uses.gate = %(gate)s::text
            AND limit_uses.used_at >= room.opens_at - room.period
            AND limit_uses.total >= room.total - %(spare)s::integer
    ) AS opens_in,
    ARRAY(
        SELECT job_seats.job_id
        FROM job_seats
        JOIN jobs_active ON jobs_active.id = job_seats.job_id
            AND jobs_active.fence_token = job_seats.fence_token
        WHERE job_seats.gate = %(gate)s::text
        ORDER BY job_seats.job_id
        LIMIT 10
    ) AS inside,
    @exhausted_until(%(gate)s::text, clock.now) - clock.now AS exhausted_for
FROM (SELECT clock_timestamp() AS now) AS clock
CROSS JOIN LATERAL room_of_limit(%(gate)s::text, clock.now) AS room
