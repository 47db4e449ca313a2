-- Whether a sequence could still produce a value that is in use, or an id of another shard.
CREATE FUNCTION pgjobs_sequence_lags(name regclass, highest bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    own pg_sequence := (SELECT pg_sequence FROM pg_sequence WHERE pg_sequence.seqrelid = name);
    coming bigint;
BEGIN
    EXECUTE format('SELECT last_value + is_called::integer * $1 FROM %s', name) INTO coming USING own.seqincrement;
    RETURN coming <= greatest(highest, own.seqstart - 1) OR (coming - own.seqstart) % own.seqincrement <> 0;
END
$$;
