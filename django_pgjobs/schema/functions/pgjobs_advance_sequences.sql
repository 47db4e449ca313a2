-- Public: repairs the sequences after rows were copied without them, and returns those that it moved.
CREATE FUNCTION pgjobs_advance_sequences() RETURNS SETOF text LANGUAGE sql SET search_path FROM CURRENT AS $$
    -- No claim reads an epoch that has not begun.
    UPDATE jobs_active
    SET epoch = (SELECT last_value FROM jobs_epoch)
    WHERE status = 'pending' AND epoch > (SELECT last_value FROM jobs_epoch);
    SELECT name FROM pgjobs_lagging_sequences() WHERE pgjobs_advance_sequence(name::regclass, highest)
$$;
