-- Trigger: sets a breaker's times for a writer that only sets its state. Earlier failures would reopen it otherwise.
CREATE FUNCTION pgjobs_breaker_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.changed_at := CASE WHEN NEW.state = OLD.state THEN OLD.changed_at ELSE statement_timestamp() END;
    IF NEW.state = 'closed' THEN
        NEW.opened_at := NULL;
        NEW.retry_at := NULL;
    ELSE
        NEW.opened_at := coalesce(OLD.opened_at, NEW.changed_at);
    END IF;
    RETURN NEW;
END
$$;
