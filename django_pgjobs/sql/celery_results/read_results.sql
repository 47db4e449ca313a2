-- read_results: read the results that have not expired.
--
-- keys  text[]  Celery's keys of tasks or groups
--
-- Returns `key` and `result` of each that exists.
-- Index   the primary key
SELECT stored.key,
    stored.result
FROM pgjobs_celery_results AS stored
WHERE stored.key = ANY (%(keys)s::text[])
    AND coalesce(stored.expires_at > statement_timestamp(), TRUE)
