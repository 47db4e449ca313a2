-- prune_minutes: delete up to `limit` old per-minute counts.
--
-- kept   interval  how long they are kept
-- limit  int       at least 1
--
-- Returns `queue_name` of each.
-- Locks   the rows, SKIP LOCKED, until commit.
@prune_before(queue_minutes, minute, statement_timestamp() - %(kept)s::interval)
RETURNING queue_minutes.queue_name
