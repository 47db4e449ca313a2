-- 0003_data_moves, backwards.

DROP FUNCTION pgjobs_advance_sequences;
DROP FUNCTION pgjobs_lagging_sequences;
DROP FUNCTION pgjobs_advance_sequence;
DROP FUNCTION pgjobs_sequence_lags;

CREATE OR REPLACE FUNCTION give_place() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    UPDATE job_places
    SET place = nextval('jobs_place')
    WHERE job_places.gate = NEW.gate
        AND job_places.place = NEW.place;
    RETURN NULL;
END
$$;

DROP TRIGGER admin_audit_log_is_unchanged ON admin_audit_log;
CREATE OR REPLACE TRIGGER admin_audit_log_is_append_only
    BEFORE UPDATE OR DELETE ON admin_audit_log
    FOR EACH ROW EXECUTE FUNCTION refuse_to_change_log();

ALTER TABLE job_statistics ALTER COLUMN id SET GENERATED ALWAYS;
ALTER TABLE tenant_config DROP COLUMN max_enqueue_per_minute;
