-- revoke_tasks: record that Celery tasks are revoked, whether or not they have a job yet.
--
-- keys  text[]  task ids, or the keys of stamps
--
-- Returns nothing.
-- Locks   the rows of these revocations, waiting, in ascending order, until commit.
-- Index   pgjobs_celery_revocations_pkey
INSERT INTO pgjobs_celery_revocations (key, revoked_at)
SELECT DISTINCT given.key, statement_timestamp()
FROM unnest(%(keys)s::text[]) AS given (key)
ORDER BY given.key
ON CONFLICT (key) DO UPDATE
SET revoked_at = excluded.revoked_at
