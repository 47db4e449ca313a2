-- prune_minutes: delete up to `limit` old per-minute counts.
--
-- kept   interval  how long they are kept
-- limit  int       at least 1
--
-- Returns `queue_name` of each.
-- Locks   the rows, SKIP LOCKED, until commit.
WITH old AS MATERIALIZED (
    SELECT queue_minutes.ctid
    FROM queue_minutes
    WHERE queue_minutes.minute < statement_timestamp() - %(kept)s::interval
    ORDER BY queue_minutes.minute
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM queue_minutes
WHERE queue_minutes.ctid = ANY (ARRAY(SELECT old.ctid FROM old))
RETURNING queue_minutes.queue_name
