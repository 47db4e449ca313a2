-- prune_revocations: delete up to `limit` revocations that have expired.
--
-- lifetime  interval  how long a revocation lasts
-- limit     int
--
-- Returns nothing.
-- Locks   the deleted rows, SKIP LOCKED, until commit.
-- Index   pgjobs_celery_revocations_age
DELETE FROM pgjobs_celery_revocations
WHERE key = ANY (
    ARRAY(
        SELECT expired.key
        FROM pgjobs_celery_revocations AS expired
        WHERE expired.revoked_at < statement_timestamp() - %(lifetime)s::interval
        ORDER BY expired.revoked_at
        LIMIT %(limit)s::integer
        FOR UPDATE SKIP LOCKED
    )
)
