-- Circuit breakers.

-- is_breaker_open(job_name, keyed_name): whether a job's breaker is not closed, so that a failure doesn't count.
(EXISTS (
    SELECT FROM breakers
    WHERE breakers.state <> 'closed'
        AND breakers.keyed_by IS NULL
        AND @job_name = ANY (breakers.job_names)
) OR EXISTS (
    SELECT FROM breakers
    WHERE breakers.state <> 'closed'
        AND breakers.name = @keyed_name
))

-- could_probe(job): whether a job is blocked by `breaker`, and could be claimed.
@job.held_by = @BREAKER_GATE || %(breaker)s::text
AND NOT @has_expired(@job, clock_timestamp())
AND NOT @is_job_paused(@job)
AND @job.job_name <> ALL (ARRAY(SELECT unnest(pause.job_names) FROM pgjobs_job_pauses AS pause))

-- next_probes(): the clauses that read the jobs that could probe `breaker`, in the order of release_probes.
FROM jobs_active
WHERE @could_probe(jobs_active)
ORDER BY jobs_active.max_attempts = 1,
    jobs_active.claims,
    jobs_active.id

-- make_probes(picked): unblock the locked jobs whose `ctid` is in `picked` as probes, and return their queues.
UPDATE jobs_active
SET @unblock(),
    is_probe = true
WHERE jobs_active.ctid = ANY (ARRAY(SELECT @picked.ctid FROM @picked))
    AND jobs_active.locked_at IS NULL
RETURNING jobs_active.queue_name

-- url_key(): what follows the host in the name of a webhook URL's breaker, as in gate_names.URL_KEY.
',"url '
