-- check_leases: find a worker's attempts whose lease is lost, or whose job is cancelled or inspected.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- worker_id     text
--
-- Cheaper than renew_leases: it writes nothing and locks nothing, so that a worker can poll often.
--
-- Returns a row for each such attempt: `id`, `fence_token`, `is_owned`, `cancel_requested` and
-- `is_inspected`. LIMIT forces one index lookup per attempt.
-- Index   jobs_active_pkey
SELECT given.id,
    given.fence_token,
    job.id IS NOT NULL AS is_owned,
    coalesce(job.cancel_requested, false) AS cancel_requested,
    coalesce(job.is_inspected, false) AS is_inspected
FROM @given_claims()
LEFT JOIN LATERAL (
    SELECT jobs_active.id,
        jobs_active.cancel_requested,
        jobs_active.inspect_until > statement_timestamp() AS is_inspected
    FROM jobs_active
    WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
    LIMIT 1
) AS job ON true
WHERE job.id IS NULL
    OR job.cancel_requested
    OR job.is_inspected
