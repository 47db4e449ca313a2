-- find_force_stopped: find those of a worker's lost attempts that an operator has force stopped.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- A force stop records the attempt with the error class of a lost lease, which every release understands,
-- but with the outcome cancelled. The reaper always writes the outcome lost.
--
-- Returns `fence_token` of each. LIMIT forces one index lookup per attempt.
-- Index   job_attempts_pkey, in every partition
SELECT given.fence_token
FROM @given_claims()
CROSS JOIN LATERAL (
    SELECT job_attempts.job_id
    FROM job_attempts
    WHERE job_attempts.job_id = given.id
        AND job_attempts.fence_token = given.fence_token
        AND job_attempts.worker_id = %(worker_id)s::text
        AND job_attempts.outcome = 'cancelled'
        AND job_attempts.error_class = 'django_pgjobs.exceptions.LeaseLost'
    LIMIT 1
) AS ending
