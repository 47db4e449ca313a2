-- Trigger: keeps a tenant's cap when any writer pauses it with a cap of 0, and forgets the pause when that cap is lifted.
CREATE FUNCTION pgjobs_tenant_edited() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.max_concurrent_jobs = 0 THEN
        NEW.cap_after_pause := OLD.max_concurrent_jobs;
    ELSE
        NEW.cap_after_pause := NULL;
        NEW.paused_until := NULL;
    END IF;
    RETURN NEW;
END
$$;
