-- resolve_attempts: tell lost responses from lost leases, for outcomes that were rejected.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- An outcome is rejected for one of two reasons: it was already recorded and the response was
-- lost, or the lease was lost and another process finished the attempt.
--
-- Returns `id` and `is_recorded` for each: true if this attempt's own outcome is recorded, false if
-- the lease was lost. The reaper also records this worker's attempts as `lost`, but with its own
-- error class. LIMIT forces one index lookup per attempt: EXISTS could hash the whole history.
-- Index   jobs_completed_pkey, job_attempts_pkey, in every partition
SELECT given.id,
    success.id IS NOT NULL OR ending.job_id IS NOT NULL AS is_recorded
FROM @given_claims()
LEFT JOIN LATERAL (
    SELECT jobs_completed.id
    FROM jobs_completed
    WHERE jobs_completed.id = given.id
        AND jobs_completed.fence_token = given.fence_token
        AND jobs_completed.locked_by = %(worker_id)s::text
        AND jobs_completed.status = 'completed'
    LIMIT 1
) AS success ON true
LEFT JOIN LATERAL (
    SELECT job_attempts.job_id
    FROM job_attempts
    WHERE job_attempts.job_id = given.id
        AND job_attempts.fence_token = given.fence_token
        AND job_attempts.worker_id = %(worker_id)s::text
        AND job_attempts.error_class IS DISTINCT FROM 'django_pgjobs.exceptions.LeaseLost'
    LIMIT 1
) AS ending ON true
