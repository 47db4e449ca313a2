-- release_keys: take the keys of expired jobs out of the unique index, for new jobs.
--
-- ids  bigint[]
--
-- The jobs are left to expire_jobs, because a producer may not finish jobs. A redrive restores the key.
--
-- Returns `id` of each job changed.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active AS job
SET idempotency_key = NULL,
    meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key)
WHERE job.id = ANY (ARRAY(
    SELECT locked.id
    FROM unnest(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL @try_lock_if(
        wanted.id, jobs_active.idempotency_key IS NOT NULL AND @is_too_late(jobs_active, statement_timestamp())
    ) AS locked
))
RETURNING job.id
