-- index_key: put the key that a job shares into the unique index.
--
-- id  bigint  locked by the caller
--
-- Returns nothing. Fails with a unique violation if another job has the key there.
-- Locks   waits for a transaction that has written the same key.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET idempotency_key = @key_of(jobs_active)
WHERE jobs_active.id = %(id)s::bigint
