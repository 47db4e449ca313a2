-- When a job finished. No statement calls it, but the grants of 0.14.4 name it.
--
-- IMMUTABLE is untrue. It makes the planner call the function, and then plan only one partition.
CREATE FUNCTION end_of_job(job_id bigint) RETURNS timestamptz LANGUAGE plpgsql IMMUTABLE
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    ended_at timestamptz;
BEGIN
    -- Most jobs that are asked for have just ended. For them even a new session opens no old partition.
    EXECUTE 'SELECT completed_at FROM jobs_completed WHERE id = $1 AND completed_at > $2'
        INTO ended_at USING job_id, statement_timestamp() - interval '1 day';
    IF ended_at IS NULL THEN
        -- The session keeps this plan.
        SELECT completed_at INTO ended_at FROM jobs_completed WHERE id = job_id;
    END IF;
    RETURN ended_at;
END
$$;
