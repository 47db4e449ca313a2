-- count_minute: add to the queues' counts for the current minute.
--
-- queues     text[]  ascending, so that two workers cannot deadlock
-- completed  int[]   all arrays have the same length
-- failed     int[]
-- dead       int[]
-- started    int[]
--
-- Not durable: a chart is not worth waiting for the disk.
--
-- Returns nothing.
-- Locks   the queues' rows of this minute, waiting, in the order of their names.
WITH hint AS MATERIALIZED (@commit_without_waiting())
INSERT INTO queue_minutes (minute, queue_name, completed, failed, dead, started)
SELECT date_trunc('minute', statement_timestamp()),
    given.queue_name,
    given.completed,
    given.failed,
    given.dead,
    given.started
FROM hint
CROSS JOIN unnest(
    %(queues)s::text[],
    %(completed)s::integer[],
    %(failed)s::integer[],
    %(dead)s::integer[],
    %(started)s::integer[]
) WITH ORDINALITY AS given (queue_name, completed, failed, dead, started, position)
ORDER BY given.position
ON CONFLICT (minute, queue_name) DO UPDATE
SET completed = queue_minutes.completed + excluded.completed,
    failed = queue_minutes.failed + excluded.failed,
    dead = queue_minutes.dead + excluded.dead,
    started = queue_minutes.started + excluded.started
