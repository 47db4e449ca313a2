-- Trigger: begins or ends a queue's pause for a writer that only sets the flag.
CREATE FUNCTION pgjobs_queue_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.paused THEN
        NEW.paused_at := coalesce(OLD.paused_at, statement_timestamp());
    ELSE
        NEW.paused_at := NULL;
        NEW.paused_until := NULL;
        NEW.paused_by := '';
        NEW.pause_reason := '';
    END IF;
    RETURN NEW;
END
$$;
