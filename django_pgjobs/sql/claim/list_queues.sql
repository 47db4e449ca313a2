-- list_queues: list the queues that have pending jobs.
--
-- limit  int  at least 1; null for all, since a limit would hide the same queues every time
--
-- Returns `queue_name` of each. A queue in a kept epoch stays listed until its floors are next written,
-- even if its last job has just been claimed.
-- Index   jobs_active_claim
WITH RECURSIVE live AS (
    @live_queues()
),
kept AS (
    SELECT 0::bigint AS epoch, '' AS queue_name
    UNION ALL
    SELECT next.epoch, next.queue_name
    FROM kept
    CROSS JOIN LATERAL (
        SELECT floor.epoch, floor.queue_name
        FROM claim_floors AS floor
        WHERE floor.generation = (SELECT last_value FROM jobs_floors)
            AND (floor.epoch, floor.queue_name) > (kept.epoch, kept.queue_name)
        ORDER BY floor.epoch, floor.queue_name
        LIMIT 1
    ) AS next
)
SELECT DISTINCT queue_name
FROM (
    SELECT queue_name
    FROM (TABLE live UNION ALL TABLE kept) AS found
    WHERE queue_name <> ''
    LIMIT %(limit)s::integer
) AS limited
