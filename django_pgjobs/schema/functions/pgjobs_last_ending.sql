-- The latest recorded attempt in a generation of a job, other than a plain requeue.
--
-- No attempt is later than that of `last_claim`, so if the past day has that one, no other partition is read.
CREATE FUNCTION pgjobs_last_ending(job bigint, job_generation integer, last_claim integer) RETURNS SETOF job_attempts
LANGUAGE plpgsql STABLE ROWS 1 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    latest job_attempts;
BEGIN
    -- EXECUTE plans with the values, so it prunes partitions before it locks them.
    EXECUTE 'SELECT * FROM job_attempts WHERE job_id = $1 AND claim = $2 AND finished_at BETWEEN $3 AND $4'
        INTO latest USING job, last_claim, statement_timestamp() - interval '24 hours', clock_timestamp();
    IF @is_ending(latest, job_generation) THEN
        RETURN NEXT latest;
    ELSE
        RETURN QUERY SELECT * FROM job_attempts
        WHERE job_id = job AND @is_ending(job_attempts, job_generation)
        ORDER BY claim DESC
        LIMIT 1;
    END IF;
END
$$;
