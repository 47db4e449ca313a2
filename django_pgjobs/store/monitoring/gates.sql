-- observe/count_held: count the jobs that each breaker blocks.
--
-- limit  int  count each breaker's jobs up to this number
--
-- Returns `name`, `jobs` and `tenants` (their ids, without 0) for each breaker.
-- Index   jobs_active_held_by
SELECT breakers.name,
    counted.jobs,
    counted.tenants
FROM breakers
CROSS JOIN LATERAL (
    SELECT coalesce(sum(tenant.jobs), 0)::integer AS jobs,
        @tenants_of(tenant) AS tenants
    FROM (
        SELECT first.tenant_id,
            count(*) AS jobs
        FROM (
            SELECT jobs_active.tenant_id
            FROM jobs_active
            WHERE jobs_active.held_by = @BREAKER_GATE || breakers.name
            LIMIT %(limit)s::integer
        ) AS first
        GROUP BY first.tenant_id
    ) AS tenant
) AS counted
ORDER BY breakers.name


-- observe/count_waiting: count the jobs that each limit blocks.
--
-- limit  int  count each limit's jobs up to this number
--
-- This covers all keys of a limit: in the collation of held_by, everything that starts with 'limit x/' sorts
-- before 'limit x0'.
--
-- Returns for each limit `name` and `jobs` (at most `limit`).
-- Index   jobs_active_lines
SELECT limits.name,
    counted.jobs
FROM limits
CROSS JOIN LATERAL (
    SELECT count(*)::integer AS jobs
    FROM (
        SELECT
        FROM jobs_active
        WHERE jobs_active.held_by = @LIMIT_GATE || limits.name
        UNION ALL
        SELECT
        FROM jobs_active
        WHERE jobs_active.held_by > @LIMIT_GATE || limits.name || '/'
            AND jobs_active.held_by < @LIMIT_GATE || limits.name || '0'
        LIMIT %(limit)s::integer
    ) AS first
) AS counted
ORDER BY limits.name


-- observe/read_limit_capacity: read the free capacity of a limit, and which jobs hold its permits.
--
-- gate   text  'limit NAME' or 'limit NAME/KEY'
-- spare  int   how much of the rate may be in use when the job in question starts
--
-- Returns one row, or none if the limit does not exist; see LimitCapacity for the columns.
-- Index   jobs_active_pkey, limit_uses_pkey
SELECT room.seats,
    room.uses,
    (
        SELECT awaited.used_at + room.period - clock.now
        FROM @last_use_to_expire(%(gate)s::text, room, %(spare)s::integer, clock.now) AS awaited
        WHERE room.uses IS NOT NULL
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


-- observe/find_job_ahead: find the job that a blocked job waits behind, although its limit has room for it.
--
-- gate       text    'limit NAME' or 'limit NAME/KEY'
-- tenant_id  bigint  of the blocked job
-- job_name   text
--
-- Returns the `id` of a job with the same tenant and name that waits for a wider limit, or else of a job for which
-- permits are being saved, or null.
-- Index   pgjobs_tickets_gate, jobs_active_lines
SELECT coalesce(
    (
        SELECT min(ahead.job_id)
        FROM (@tickets_at_wider_limits(%(gate)s::text)) AS ahead
        WHERE ahead.tenant_id = %(tenant_id)s::bigint
            AND ahead.job_name = %(job_name)s::text
    ),
    (
        SELECT line.next_id
        FROM @usable_room(%(gate)s::text, statement_timestamp()) AS room
        CROSS JOIN LATERAL @line_state(%(gate)s::text, room, 0, NULL, statement_timestamp()) AS line
        WHERE line.is_saving
            AND line.expires_at IS NULL
    )
) AS id


-- observe/list_exhausted_limits: list the limits that are exhausted, or were in the last minute.
--
-- walked  int  examine this many reports
--
-- Returns one row per limit, for the key with the longest streak; see ExhaustedLimit for the columns.
-- Index   limit_uses_pkey
SELECT DISTINCT ON (name) split_part(@gate_subject(report.gate), '/', 1) AS name,
    report.cost * interval '1 ms' - greatest(report.used_at - statement_timestamp(), interval '0') AS age
FROM (
    SELECT limit_uses.gate, limit_uses.used_at, limit_uses.cost, limit_uses.expires_at
    FROM limit_uses
    WHERE limit_uses.gate > @EXHAUSTED_GATE
        AND limit_uses.gate < @end_of_gates(@EXHAUSTED_GATE)
    ORDER BY limit_uses.gate
    LIMIT %(walked)s::integer
) AS report
WHERE report.expires_at > statement_timestamp()
ORDER BY name, age DESC


-- observe/find_next_of_group: find the job that is first in a group.
--
-- gate  text  'group TENANT/KEY'
--
-- Returns `job_id`, or no row if the group is empty.
-- Index   jobs_active_pkey
SELECT next.job_id
FROM pgjobs_next_of_group(%(gate)s::text) AS next
