-- Closes a batch that has no unfinished member in the caller's snapshot, and returns whether it has ended.
--
-- A transaction that adds members holds a share lock on the batch's row. Each statement of a volatile function has its
-- own snapshot, so the members are checked again after the lock was taken.
CREATE FUNCTION pgjobs_close_batch(batch bigint) RETURNS boolean LANGUAGE plpgsql VOLATILE AS $$
DECLARE
    has_unseen_end boolean;
BEGIN
    PERFORM FROM job_batches WHERE id = batch FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN NOT EXISTS (SELECT FROM job_batches WHERE id = batch);
    END IF;
    IF (SELECT id FROM jobs_active WHERE batch_id = batch ORDER BY id LIMIT 1) IS NOT NULL THEN
        RETURN false;
    END IF;
    -- The caller would not see how a member has ended since its statement began. EXECUTE plans only that partition.
    EXECUTE 'SELECT EXISTS (SELECT FROM jobs_completed WHERE batch_id = $1 AND completed_at BETWEEN $2 AND $3)'
        INTO has_unseen_end USING batch, statement_timestamp(), clock_timestamp();
    IF has_unseen_end THEN
        RETURN false;
    END IF;
    UPDATE job_batches SET is_closed = true WHERE id = batch;
    RETURN true;
END
$$;
