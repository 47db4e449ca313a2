-- count_waiting: count the jobs that each limit blocks.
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
