-- The finished members of a batch.
--
-- Nothing tells when all have been found, so it reads every partition. As a function, it is planned only if the calling
-- statement has a batch to read.
CREATE FUNCTION pgjobs_read_members(batch bigint, with_successes boolean) RETURNS SETOF jobs_completed
LANGUAGE plpgsql STABLE STRICT ROWS 10 SET enable_seqscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN QUERY SELECT * FROM jobs_completed WHERE batch_id = batch AND (with_successes OR status > 'completed');
END
$$;
