-- prune_results: delete up to `limit` expired results.
--
-- limit  int  at least 1
--
-- Returns `key` of each.
-- Locks   the rows, SKIP LOCKED, until commit.
-- Index   pgjobs_celery_results_expiry
WITH expired AS MATERIALIZED (
    SELECT stored.key
    FROM pgjobs_celery_results AS stored
    WHERE stored.expires_at <= statement_timestamp()
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM pgjobs_celery_results AS stored
WHERE stored.key = ANY (ARRAY(SELECT expired.key FROM expired))
RETURNING stored.key
