-- save_result: store the state of a task, unless it has already succeeded, or store a group.
--
-- key         text      Celery's key of the task or group
-- is_success  boolean   whether it is a task's success
-- result      bytea     as Celery encodes it
-- kept        interval  how long it is kept; null for ever
--
-- Returns nothing.
-- Locks   the row, until commit.
INSERT INTO pgjobs_celery_results AS stored (
    key,
    is_success,
    result,
    expires_at
)
VALUES (
    %(key)s::text,
    %(is_success)s::boolean,
    %(result)s::bytea,
    statement_timestamp() + %(kept)s::interval
)
ON CONFLICT (key) DO UPDATE
SET is_success = excluded.is_success,
    result = excluded.result,
    expires_at = excluded.expires_at
WHERE NOT stored.is_success
    OR stored.expires_at <= statement_timestamp()
