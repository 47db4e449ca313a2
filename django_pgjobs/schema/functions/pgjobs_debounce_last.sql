-- Trigger: postpones the debounced job that commits last until the others are due.
--
-- Debounce never waits, so overlapping transactions each write a job. The last has the arguments that count. Only that
-- job is locked.
CREATE FUNCTION pgjobs_debounce_last() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    due timestamptz := interval '1 millisecond' + (
        SELECT max((SELECT scheduled_at FROM jobs_active WHERE id = place.job_id AND started_at IS NULL))
        FROM job_places AS place
        WHERE place.gate = NEW.gate AND place.job_id <> NEW.job_id
    );
BEGIN
    UPDATE jobs_active
    SET scheduled_at = due,
        expires_at = expires_at + (due - scheduled_at),
        status = CASE WHEN due > clock_timestamp() THEN 'scheduled' ELSE status END
    WHERE id = NEW.job_id AND status IN ('scheduled', 'pending') AND scheduled_at < due;
    RETURN NULL;
END
$$;
