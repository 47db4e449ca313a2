-- prune_counts: delete up to `limit` enqueue counts that have left the one-minute window.
--
-- limit  int  at least 1
--
-- Returns `quota_id` of each.
-- Locks   enqueue_counts rows, SKIP LOCKED, until commit.
-- Index   enqueue_counts_age
WITH gone AS MATERIALIZED (
    SELECT enqueue_counts.ctid
    FROM enqueue_counts
    WHERE enqueue_counts.counted_at < statement_timestamp() - interval '2 minutes'
    ORDER BY enqueue_counts.counted_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM enqueue_counts
WHERE enqueue_counts.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
RETURNING enqueue_counts.quota_id
