-- 0024_edit_triggers: keep derived columns right when configuration is edited with the ORM or SQL.
--
-- Locks: SHARE ROW EXCLUSIVE on breakers, queue_config, enqueue_quotas and cron_schedules, for milliseconds.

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
    RETURN NEW;
END
$$;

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

-- Trigger: discards the counts of a quota that now applies to other jobs.
CREATE FUNCTION pgjobs_quota_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.pending_jobs := NULL;
    NEW.counted_at := NULL;
    NEW.backlog := NULL;
    NEW.backlog_counted_at := NULL;
    RETURN NEW;
END
$$;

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

CREATE TRIGGER breakers_edited BEFORE UPDATE OF state ON breakers
    FOR EACH ROW WHEN (NEW.changed_at <= OLD.changed_at AND (NEW.state = 'closed') <> (NEW.opened_at IS NULL))
    EXECUTE FUNCTION pgjobs_breaker_edited();

CREATE TRIGGER queue_config_edited BEFORE INSERT OR UPDATE OF paused ON queue_config
    FOR EACH ROW WHEN (NEW.paused = (NEW.paused_at IS NULL))
    EXECUTE FUNCTION pgjobs_queue_edited();

CREATE TRIGGER enqueue_quotas_edited BEFORE UPDATE ON enqueue_quotas
    FOR EACH ROW WHEN (NEW.tenant_id IS DISTINCT FROM OLD.tenant_id OR NEW.queue_name <> OLD.queue_name)
    EXECUTE FUNCTION pgjobs_quota_edited();

CREATE TRIGGER cron_schedules_edited BEFORE UPDATE ON cron_schedules
    FOR EACH ROW WHEN (NEW.active_since = OLD.active_since)
    EXECUTE FUNCTION pgjobs_schedule_edited();
