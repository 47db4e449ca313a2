-- record_pending: record the number of pending jobs in each queue for the current minute.
--
-- queues   text[]  in ascending order, to prevent deadlocks
-- pending  int[]   the count for each; null if it is too large to count
--
-- A queue that is not listed, but was active in the last ten minutes, is recorded with zero.
--
-- Returns nothing.
-- Locks   the queues' rows of this minute, waiting, in the order of their names.
WITH hint AS MATERIALIZED (@commit_without_waiting())
INSERT INTO queue_minutes (minute, queue_name, pending)
SELECT date_trunc('minute', statement_timestamp()),
    named.queue_name,
    named.pending
FROM hint
CROSS JOIN (
    SELECT given.queue_name,
        given.pending
    FROM unnest(%(queues)s::text[], %(pending)s::integer[]) AS given (queue_name, pending)
    UNION ALL
    SELECT DISTINCT recent.queue_name,
        0
    FROM queue_minutes AS recent
    WHERE recent.minute > statement_timestamp() - interval '10 min'
        AND recent.queue_name <> ALL (%(queues)s::text[])
        AND (recent.pending > 0 OR recent.started + recent.completed + recent.failed + recent.dead > 0)
) AS named
ORDER BY named.queue_name
ON CONFLICT (minute, queue_name) DO UPDATE
SET pending = excluded.pending
