-- read_limit_capacity: read the free capacity of a limit, and which jobs hold its permits.
--
-- gate  text  'limit NAME' or 'limit NAME/KEY'
--
-- Returns one row, or none if the limit does not exist; see LimitCapacity for the columns.
-- Index   jobs_active_pkey
SELECT room.seats,
    room.uses,
    room.opens_at - clock.now AS opens_in,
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
