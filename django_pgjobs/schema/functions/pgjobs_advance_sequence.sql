-- Moves a sequence past a value if necessary, and returns whether it did.
--
-- It goes a million steps further. That skips the values of rows that were deleted before a copy was made, and enqueues
-- can't overtake it between the check and setval.
CREATE FUNCTION pgjobs_advance_sequence(name regclass, highest bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF NOT pgjobs_sequence_lags(name, highest) THEN
        RETURN false;
    END IF;
    -- The second of two callers would set it back. The class is 'jseq' in ASCII.
    PERFORM pg_advisory_xact_lock(1785947505, 0);
    PERFORM setval(
        name,
        seqstart + ((greatest(highest, nextval(name), seqstart) - seqstart) / seqincrement + 1000000) * seqincrement
    )
    FROM pg_sequence
    WHERE seqrelid = name
        AND pgjobs_sequence_lags(name, highest);
    RETURN FOUND;
END
$$;
