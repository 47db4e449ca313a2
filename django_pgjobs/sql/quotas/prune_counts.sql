-- prune_counts: delete up to `limit` enqueue counts that have left the one-minute window.
--
-- limit  int  at least 1
--
-- Returns `quota_id` of each.
-- Locks   enqueue_counts rows, SKIP LOCKED, until commit.
-- Index   enqueue_counts_age
@prune_before(enqueue_counts, counted_at, statement_timestamp() - interval '2 minutes')
RETURNING enqueue_counts.quota_id
