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
