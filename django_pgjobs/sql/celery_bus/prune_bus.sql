-- prune_bus: delete up to `limit` messages that are more than a minute old.
--
-- limit  int
--
-- Returns one row for each.
-- Locks   the deleted rows, SKIP LOCKED, until commit.
-- Index   pgjobs_celery_bus_age
DELETE FROM pgjobs_celery_bus
WHERE ctid = ANY (
    ARRAY(
        SELECT expired.ctid
        FROM pgjobs_celery_bus AS expired
        WHERE expired.sent_at < statement_timestamp() - interval '1 minute'
        ORDER BY expired.sent_at
        LIMIT %(limit)s::integer
        FOR UPDATE SKIP LOCKED
    )
)
RETURNING position
