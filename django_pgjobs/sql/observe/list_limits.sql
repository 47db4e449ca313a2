-- list_limits: list the limits by key, those with the most blocked jobs first.
--
-- walked   int  maximum number of keys to visit of each kind: with blocked jobs, with permits held, recently used
-- counted  int  count each key's blocked jobs up to this number
-- limit    int  at least 1
--
-- Returns one row per key, and one for an unused limit; see LimitRow for the columns.
-- Index   jobs_active_lines, job_seats_pkey, limit_uses_pkey

-- Loose index scans over the distinct names. In their collation, '!' directly follows the space.
WITH RECURSIVE waited AS (
    SELECT @LIMIT_GATE COLLATE "C" AS gate, 0 AS step
    UNION ALL
    SELECT next.held_by, waited.step + 1
    FROM waited
    CROSS JOIN LATERAL (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.held_by > waited.gate
            AND jobs_active.held_by < @end_of_gates(@LIMIT_GATE)
        ORDER BY jobs_active.held_by, jobs_active.tenant_id
        LIMIT 1
    ) AS next
    WHERE waited.step < %(walked)s::integer
),
occupied AS (
    SELECT '' COLLATE "C" AS gate, 0 AS step
    UNION ALL
    SELECT next.gate, occupied.step + 1
    FROM occupied
    CROSS JOIN LATERAL @next_value(job_seats, gate, occupied.gate) AS next
    WHERE occupied.step < %(walked)s::integer
),
used AS (
    SELECT '' COLLATE "C" AS gate, 0 AS step
    UNION ALL
    SELECT next.gate, used.step + 1
    FROM used
    CROSS JOIN LATERAL @next_value(limit_uses, gate, used.gate) AS next
    WHERE used.step < %(walked)s::integer
),
gates AS (
    SELECT waited.gate FROM waited WHERE waited.step > 0
    UNION
    SELECT occupied.gate FROM occupied WHERE occupied.step > 0
    UNION
    SELECT used.gate FROM used WHERE used.step > 0
)
SELECT limits.name,
    coalesce(substr(@gate_subject(gates.gate), length(limits.name) + 2), '') AS key,
    coalesce(limits.at_a_time_override, limits.at_a_time) - room.seats AS inside,
    coalesce(limits.at_a_time_override, limits.at_a_time) AS at_a_time,
    coalesce(limits.per_period_override, limits.per_period) - room.uses AS used,
    coalesce(limits.per_period_override, limits.per_period) AS per_period,
    limits.period,
    room.opens_at - clock.now AS opens_in,
    line.count AS waiting
FROM limits
CROSS JOIN (SELECT clock_timestamp() AS now) AS clock
LEFT JOIN gates ON split_part(@gate_subject(gates.gate), '/', 1) = limits.name
LEFT JOIN LATERAL room_of_limit(coalesce(gates.gate, @LIMIT_GATE || limits.name), clock.now) AS room ON true
CROSS JOIN LATERAL @count_up_to(%(counted)s::integer, jobs_active, jobs_active.held_by = gates.gate) AS line
ORDER BY line.count DESC,
    limits.name,
    key
LIMIT %(limit)s::integer
