-- Trigger: rejects changes to the audit log, except for erasure.
CREATE FUNCTION refuse_to_change_log() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    -- Only a person's data can be taken out of an entry: see erase_text.
    IF TG_OP = 'UPDATE'
        AND NEW.details = '{"erased": true}'
        AND NEW.reason = ''
        AND NEW.subject IN (OLD.subject, '')
        AND to_jsonb(NEW) - ARRAY['details', 'reason', 'subject']
            = to_jsonb(OLD) - ARRAY['details', 'reason', 'subject']
    THEN
        RETURN NEW;
    END IF;
    RAISE EXCEPTION 'Entries of admin_audit_log are never changed or deleted.'
        USING ERRCODE = 'insufficient_privilege';
END
$$;
