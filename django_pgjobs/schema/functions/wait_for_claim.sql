-- Trigger: makes the commit of a lower cap wait for a claim in progress.
--
-- It takes the lock of room_under_cap only at commit, so a transaction that stays open delays nothing.
CREATE FUNCTION wait_for_claim() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(1784897904, (NEW.tenant_id & 4095)::integer);
    RETURN NULL;
END
$$;
