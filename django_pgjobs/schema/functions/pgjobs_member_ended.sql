-- Trigger: marks a batch whose member enters the history at a time before the batch's, as after a clock was set back.
--
-- As a trigger it also covers moves between shards and manual edits.
CREATE FUNCTION pgjobs_member_ended() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- pg_restore has an empty search path. It restores the mark with the batch.
    IF to_regclass('job_batches') IS NULL THEN
        RETURN NULL;
    END IF;
    IF (SELECT is_chronological AND NEW.completed_at < @earliest_end(job_batches) FROM job_batches WHERE id = NEW.batch_id) THEN
        UPDATE job_batches SET is_chronological = false WHERE id = NEW.batch_id;
    END IF;
    RETURN NULL;
END
$$;
