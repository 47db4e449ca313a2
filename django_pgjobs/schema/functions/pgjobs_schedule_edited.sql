-- Trigger: restarts a schedule that is resumed or gets other times, so that it fires at its new times and at no earlier one.
CREATE FUNCTION pgjobs_schedule_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF (NEW.cron_expression, NEW.timezone) <> (OLD.cron_expression, OLD.timezone) OR NEW.enabled AND NOT OLD.enabled THEN
        NEW.active_since := statement_timestamp();
        NEW.next_run_at := NULL;
        NEW.queued_slot_at := NULL;
        NEW.problem := '';
    ELSIF NEW.next_run_at IS NULL AND OLD.next_run_at IS NOT NULL THEN
        -- The writer asks for a check now. Null would mean that one has been due since active_since.
        NEW.next_run_at := least(OLD.next_run_at, statement_timestamp());
    END IF;
    -- The jobs of another tenant must not get this one's key.
    IF NEW.tenant_id <> OLD.tenant_id THEN
        NEW.tenant_key := NULL;
    END IF;
    RETURN NEW;
END
$$;
