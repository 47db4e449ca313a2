-- resolve_attempts: tell lost responses from lost leases, for outcomes that were rejected.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- An outcome is rejected for one of two reasons: it was already recorded and the response was
-- lost, or the lease was lost and another process finished the attempt.
--
-- Returns `id`, `status`, `batch_id` and `outcome`, like end_attempts, of each job for which this attempt's own
-- outcome is recorded. An unfinished job may have moved on, so its status is the usual one after that outcome.
-- The reaper also records this worker's attempts as `lost`, but with its own error class.
-- LIMIT forces one index lookup per attempt: EXISTS could hash the whole history.
-- Index   jobs_completed_pkey, job_attempts_pkey, in every partition
SELECT given.id,
    coalesce(finished.status, CASE WHEN ending.outcome IN ('snoozed', 'released') THEN 'retryable' ELSE 'failed' END::job_status) AS status,
    finished.batch_id,
    coalesce(ending.outcome, 'completed') AS outcome
FROM @given_claims()
LEFT JOIN LATERAL (
    SELECT jobs_completed.status,
        jobs_completed.batch_id
    FROM jobs_completed
    WHERE jobs_completed.id = given.id
        AND jobs_completed.fence_token = given.fence_token
        AND jobs_completed.locked_by = %(worker_id)s::text
    LIMIT 1
) AS finished ON true
LEFT JOIN LATERAL (
    SELECT job_attempts.outcome
    FROM job_attempts
    WHERE job_attempts.job_id = given.id
        AND job_attempts.fence_token = given.fence_token
        AND job_attempts.worker_id = %(worker_id)s::text
        AND job_attempts.error_class IS DISTINCT FROM 'django_pgjobs.exceptions.LeaseLost'
    LIMIT 1
) AS ending ON true
WHERE finished.status = 'completed'
    OR ending.outcome IS NOT NULL
