-- The finished members of a batch.
--
-- As a function, it is planned only if the calling statement has a batch to read.
CREATE FUNCTION pgjobs_read_members(batch bigint, with_successes boolean) RETURNS SETOF jobs_completed
LANGUAGE plpgsql STABLE STRICT ROWS 10 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    since timestamptz := @members_since(batch);
BEGIN
    IF since > statement_timestamp() - interval '7 days' THEN
        -- EXECUTE plans with the values, so it prunes partitions before it locks them.
        RETURN QUERY EXECUTE 'SELECT * FROM jobs_completed WHERE batch_id = $1 AND ($2 OR status > ''completed'')
            AND completed_at >= $3' USING batch, with_successes, since;
        RETURN;
    END IF;
    -- For an old batch, the plan that the session keeps is cheaper than a new one for most of the partitions.
    RETURN QUERY SELECT * FROM jobs_completed WHERE batch_id = batch AND (with_successes OR status > 'completed');
END
$$;
