-- list_holders: list the circuit breakers that have blocked jobs.
--
-- A loose index scan: one probe per breaker, however many jobs are blocked.
--
-- Returns `name` of each.
-- Index   jobs_active_lines
WITH RECURSIVE holders AS (
    (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.held_by >= @BREAKER_GATE
            AND jobs_active.held_by < @end_of_gates(@BREAKER_GATE)
        ORDER BY jobs_active.held_by
        LIMIT 1
    )
    UNION ALL
    SELECT next.held_by
    FROM holders
    CROSS JOIN LATERAL @next_value_if(jobs_active, held_by, holders.held_by, jobs_active.held_by < @end_of_gates(@BREAKER_GATE)) AS next
)
SELECT @gate_subject(holders.held_by) AS name
FROM holders
