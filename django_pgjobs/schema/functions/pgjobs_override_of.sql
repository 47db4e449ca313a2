-- The numbers that an operator has set for a limit's key, or for its tenant; null where there is none.
--
-- It is in PL/pgSQL so that limits keep working for a role that may not read the table.
CREATE FUNCTION pgjobs_override_of(asked_gate text)
RETURNS TABLE (concurrency integer, per_period integer)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    IF strpos(asked_gate, '/') > 0 AND has_table_privilege('pgjobs_limit_overrides'::text, 'SELECT') THEN
        SELECT @narrowed(of_tenant.concurrency, of_key.concurrency),
            @narrowed(of_tenant.per_period, of_key.per_period)
        INTO concurrency, per_period
        FROM (SELECT substring(asked_gate FROM '^[^/]*/tenant -?[0-9]+') AS gate) AS tenant
        LEFT JOIN pgjobs_limit_overrides AS of_tenant ON of_tenant.gate = tenant.gate
        LEFT JOIN pgjobs_limit_overrides AS of_key ON of_key.gate = asked_gate;
    END IF;
    RETURN NEXT;
END
$$;
