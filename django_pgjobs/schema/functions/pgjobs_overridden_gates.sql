-- The first gates in a range that have an override of their own.
--
-- It is in PL/pgSQL so that a role that may not read the table can still list limits.
CREATE FUNCTION pgjobs_overridden_gates(low text, high text, most integer)
RETURNS SETOF text
LANGUAGE plpgsql STABLE ROWS 10 AS $$
BEGIN
    IF has_table_privilege('pgjobs_limit_overrides'::text, 'SELECT') THEN
        RETURN QUERY
        SELECT overrides.gate
        FROM pgjobs_limit_overrides AS overrides
        WHERE overrides.gate >= low
            AND overrides.gate < high
        ORDER BY overrides.gate
        LIMIT most;
    END IF;
END
$$;
