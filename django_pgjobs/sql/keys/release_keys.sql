-- release_keys: remove the keys of started or expired jobs, so that their replacements can take them.
--
-- ids  bigint[]  locked by the caller
--
-- The new job then holds the key in the unique index, where every kind of enqueue finds it. The old one
-- keeps it in `meta`, for redrive_jobs and end_attempts.
--
-- Returns nothing.
-- Locks   no further rows.
-- Index   jobs_active_pkey
UPDATE jobs_active
SET idempotency_key = NULL,
    meta = coalesce(jobs_active.meta, '{}') || jsonb_build_object('former_key', jobs_active.idempotency_key)
WHERE jobs_active.id = ANY (%(ids)s::bigint[])
