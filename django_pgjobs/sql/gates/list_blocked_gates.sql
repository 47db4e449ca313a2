-- list_blocked_gates: list the next gates that have blocked jobs, in order of name.
--
-- after  text  the last gate from the previous call; empty for the first call
-- limit  int   at least 1
--
-- A loose index scan: one probe per gate, however many jobs are blocked.
--
-- Returns `gate` of each.
-- Index   jobs_active_lines
WITH RECURSIVE lines AS (
    SELECT %(after)s::text COLLATE "C" AS gate,
        0 AS step
    UNION ALL
    SELECT next.held_by,
        lines.step + 1
    FROM lines
    CROSS JOIN LATERAL (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.held_by > lines.gate
        ORDER BY jobs_active.held_by, jobs_active.tenant_id
        LIMIT 1
    ) AS next
    WHERE lines.step < %(limit)s::integer
)
SELECT lines.gate
FROM lines
WHERE lines.step > 0
