-- mark_retries: mark the waiting jobs whose retry must start by their expires_at.
--
-- ids  bigint[]  jobs whose attempt has just ended
--
-- Producers need the mark to take the key of an expired retry: they may not read what is_late_retry does.
--
-- Returns nothing.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
UPDATE jobs_active AS job
SET meta = coalesce(job.meta, '{}') || jsonb_build_object('expiring_claim', job.claims)
WHERE job.id = ANY (ARRAY(
    SELECT locked.id
    FROM @few(%(ids)s::bigint[]) AS wanted (id)
    CROSS JOIN LATERAL @try_lock_if(
        wanted.id, CASE WHEN jobs_active.status <> 'running' THEN @is_late_retry(jobs_active, 'infinity') END
    ) AS locked
))
