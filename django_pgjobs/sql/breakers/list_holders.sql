-- list_holders: list the circuit breakers that have blocked jobs.
--
-- A loose index scan: one probe per breaker, however many jobs are blocked. In the collation of held_by,
-- everything that starts with 'breaker ' sorts before 'breaker!'.
--
-- Returns `name` of each.
-- Index   jobs_active_lines
WITH RECURSIVE holders AS (
    (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.held_by >= 'breaker '
            AND jobs_active.held_by < 'breaker!'
        ORDER BY jobs_active.held_by
        LIMIT 1
    )
    UNION ALL
    SELECT next.held_by
    FROM holders
    CROSS JOIN LATERAL (
        SELECT jobs_active.held_by
        FROM jobs_active
        WHERE jobs_active.held_by > holders.held_by
            AND jobs_active.held_by < 'breaker!'
        ORDER BY jobs_active.held_by
        LIMIT 1
    ) AS next
)
SELECT substr(holders.held_by, 9) AS name
FROM holders
