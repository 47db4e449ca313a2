-- 0036_limit_overrides: store overrides of a limit for one tenant or key.
--
-- Locks: no existing table.

CREATE TABLE pgjobs_limit_overrides (
    -- 'limit NAME/KEY'. The key 'tenant 7' also covers that tenant's longer keys, such as 'tenant 7,"a"'.
    gate         text COLLATE "C" NOT NULL,
    -- Null to leave that number as it is.
    concurrency  integer,
    per_period   integer,

    CONSTRAINT pgjobs_limit_overrides_pkey PRIMARY KEY (gate),
    CONSTRAINT pgjobs_limit_overrides_numbers CHECK (least(concurrency, per_period) >= 0)
);

-- A worker must obey an override even before its grants are renewed. So the roles that may read the keys of limits
-- may read this table, and those that may also override limits may write it.
DO $$
DECLARE
    grantee regrole;
BEGIN
    FOR grantee IN
        SELECT acl.grantee
        FROM pg_class, aclexplode(pg_class.relacl) AS acl
        WHERE pg_class.oid = 'limit_uses'::regclass
            AND acl.privilege_type = 'SELECT'
            AND acl.grantee <> 0
    LOOP
        EXECUTE 'GRANT SELECT ON pgjobs_limit_overrides TO ' || grantee;
        IF has_table_privilege(grantee::oid, 'limits', 'UPDATE') THEN
            EXECUTE 'GRANT INSERT, UPDATE, DELETE ON pgjobs_limit_overrides TO ' || grantee;
        END IF;
    END LOOP;
END
$$;

CREATE FUNCTION pgjobs_override_of(asked_gate text)
RETURNS TABLE (concurrency integer, per_period integer)
LANGUAGE plpgsql STABLE ROWS 1 AS $$
BEGIN
    IF strpos(asked_gate, '/') > 0 AND has_table_privilege('pgjobs_limit_overrides'::text, 'SELECT') THEN
        SELECT CASE WHEN of_tenant.concurrency = 0 THEN 0 ELSE coalesce(of_key.concurrency, of_tenant.concurrency) END,
            CASE WHEN of_tenant.per_period = 0 THEN 0 ELSE coalesce(of_key.per_period, of_tenant.per_period) END
        INTO concurrency, per_period
        FROM (SELECT substring(asked_gate FROM '^[^/]*/tenant -?[0-9]+') AS gate) AS tenant
        LEFT JOIN pgjobs_limit_overrides AS of_tenant ON of_tenant.gate = tenant.gate
        LEFT JOIN pgjobs_limit_overrides AS of_key ON of_key.gate = asked_gate;
    END IF;
    RETURN NEXT;
END
$$;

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

-- Running workers will call the first through room_of_limit, even on a server that withholds EXECUTE by default.
-- Both have only their caller's privileges.
GRANT EXECUTE ON FUNCTION pgjobs_override_of, pgjobs_overridden_gates TO PUBLIC;
