-- 0015_enqueue_functions: keys for pgjobs_enqueue.
--
-- Locks: no table.

-- The key that unique_by or group_by derives from the named arguments, as named_key does in Python.
CREATE FUNCTION pgjobs_key(arguments jsonb, VARIADIC names text[]) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    name text;
    value jsonb;
    key text;
    prefix text;
BEGIN
    IF jsonb_typeof(arguments) IS DISTINCT FROM 'object' OR (names <> '{}' AND '' <> ALL (names)) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'pgjobs_key takes an object of arguments, and one or more names.';
    END IF;
    FOREACH name IN ARRAY names LOOP
        value := coalesce(to_jsonb((arguments -> name ->> '$uuid')::uuid), arguments -> name, 'null');
        IF jsonb_typeof(value) NOT IN ('string', 'boolean', 'null') AND value::text !~ '^-?[0-9]+$' THEN
            RAISE invalid_parameter_value USING MESSAGE = format(
                'pgjobs_key needs text, an integer, a UUID, a boolean or null as the argument %L.', name
            );
        END IF;
        -- An id is the same as text and as a number.
        key := concat_ws(',', key, coalesce(substring(value #>> '{}' FROM '^(0|[1-9][0-9]{0,18})$'), value::text));
    END LOOP;
    -- The length limit applies to the values, and then to the whole key.
    FOREACH prefix IN ARRAY ARRAY['', array_to_string(names, ',') || '='] LOOP
        key := prefix || key;
        IF length(convert_to(key, 'UTF8')) > 200 THEN
            key := encode(sha256(convert_to(key, 'UTF8')), 'hex');
        END IF;
    END LOOP;
    RETURN key;
END
$$;
