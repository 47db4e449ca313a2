-- list_limits: list the limits by key, those with the most blocked jobs first.
--
-- starts   text[]  the first gate of each range to list
-- ends     text[]  the first gate after each range
-- walked   int     maximum keys to visit per range and kind: with blocked jobs, with permits held, recently used, exhausted
-- counted  int     count each key's blocked jobs up to this number
-- limit    int     at least 1
-- skipped  int     the number of rows on earlier pages
--
-- Returns one row per key, and one for an unused limit; see LimitRow for the columns.
-- Index   jobs_active_lines, job_seats_pkey, limit_uses_pkey
WITH RECURSIVE ranges AS (
    SELECT given.low COLLATE "C" AS low, given.high COLLATE "C" AS high
    FROM unnest(%(starts)s::text[], %(ends)s::text[]) AS given (low, high)
),
-- Loose index scans over the distinct gates. Appending chr(1) gives the lowest text above a gate.
waited AS (
    SELECT ranges.low AS gate, ranges.low, ranges.high, 0 AS step
    FROM ranges
    UNION ALL
    SELECT next.held_by, next.held_by || chr(1), waited.high, waited.step + 1
    FROM waited
    CROSS JOIN LATERAL (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.held_by >= waited.low
            AND jobs_active.held_by < waited.high
        ORDER BY jobs_active.held_by, jobs_active.tenant_id
        LIMIT 1
    ) AS next
    WHERE waited.step < %(walked)s::integer
),
occupied AS (
    SELECT ranges.low AS gate, ranges.low, ranges.high, 0 AS step
    FROM ranges
    UNION ALL
    SELECT next.gate, next.gate || chr(1), occupied.high, occupied.step + 1
    FROM occupied
    CROSS JOIN LATERAL (
        SELECT job_seats.gate
        FROM job_seats
        WHERE job_seats.gate >= occupied.low
            AND job_seats.gate < occupied.high
        ORDER BY job_seats.gate
        LIMIT 1
    ) AS next
    WHERE occupied.step < %(walked)s::integer
),
used AS (
    SELECT ranges.low AS gate, ranges.low, ranges.high, 0 AS step
    FROM ranges
    UNION ALL
    SELECT next.gate, next.gate || chr(1), used.high, used.step + 1
    FROM used
    CROSS JOIN LATERAL (
        SELECT limit_uses.gate
        FROM limit_uses
        WHERE limit_uses.gate >= used.low
            AND limit_uses.gate < used.high
        ORDER BY limit_uses.gate
        LIMIT 1
    ) AS next
    WHERE used.step < %(walked)s::integer
),
gates AS (
    SELECT waited.gate FROM waited WHERE waited.step > 0
    UNION
    SELECT occupied.gate FROM occupied WHERE occupied.step > 0
    UNION
    SELECT used.gate FROM used WHERE used.step > 0
    UNION
    SELECT @LIMIT_GATE || @gate_subject(exhausted.gate)
    FROM ranges
    CROSS JOIN LATERAL (
        SELECT limit_uses.gate
        FROM limit_uses
        WHERE limit_uses.gate >= @exhaustion_gate(ranges.low)
            AND limit_uses.gate < @exhaustion_gate(ranges.high)
        ORDER BY limit_uses.gate
        LIMIT %(walked)s::integer
    ) AS exhausted
)
SELECT limits.name,
    coalesce(substr(@gate_subject(gates.gate), length(limits.name) + 2), '') AS key,
    coalesce(limits.at_a_time_override, limits.at_a_time) - room.seats AS inside,
    coalesce(limits.at_a_time_override, limits.at_a_time) AS at_a_time,
    coalesce(limits.per_period_override, limits.per_period) - room.uses AS used,
    coalesce(limits.per_period_override, limits.per_period) AS per_period,
    limits.period,
    room.opens_at - clock.now AS opens_in,
    line.count AS waiting,
    @exhausted_until(coalesce(gates.gate, @LIMIT_GATE || limits.name), clock.now) - clock.now AS exhausted_for
FROM limits
CROSS JOIN (SELECT clock_timestamp() AS now) AS clock
LEFT JOIN gates ON split_part(@gate_subject(gates.gate), '/', 1) = limits.name
LEFT JOIN LATERAL room_of_limit(coalesce(gates.gate, @LIMIT_GATE || limits.name), clock.now) AS room ON true
CROSS JOIN LATERAL @count_up_to(%(counted)s::integer, jobs_active, jobs_active.held_by = gates.gate) AS line
WHERE gates.gate IS NOT NULL
    OR EXISTS (SELECT FROM ranges WHERE @LIMIT_GATE || limits.name >= ranges.low AND @LIMIT_GATE || limits.name < ranges.high)
ORDER BY line.count DESC,
    limits.name,
    key
LIMIT %(limit)s::integer
OFFSET %(skipped)s::integer
