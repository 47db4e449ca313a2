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
