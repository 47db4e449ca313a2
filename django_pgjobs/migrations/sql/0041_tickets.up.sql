-- 0041_tickets: record the jobs that a limit has unblocked, and let workers refund a rate.
--
-- Locks: no existing table.

CREATE UNLOGGED TABLE pgjobs_tickets (
    job_id      bigint      NOT NULL,
    gate        text        COLLATE "C" NOT NULL,
    cost        integer     NOT NULL,
    -- Its start moves the round of tenants on.
    has_turn    boolean     NOT NULL,
    -- Until when its permits are set aside. A limit's tickets expire in the order of their turns.
    expires_at  timestamptz NOT NULL,

    CONSTRAINT pgjobs_tickets_pkey PRIMARY KEY (job_id, gate)
) WITH (
    autovacuum_vacuum_scale_factor = 0.0,
    autovacuum_vacuum_threshold = 5000,
    autovacuum_vacuum_cost_delay = 0
);

CREATE INDEX pgjobs_tickets_gate ON pgjobs_tickets (gate, expires_at);

-- Limits must keep working before the grants are renewed. So the roles that may unblock jobs at a limit get the new
-- table, and those that may spend a rate may refund it.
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
        EXECUTE 'GRANT SELECT ON pgjobs_tickets TO ' || grantee;
        IF has_table_privilege(grantee::oid, 'job_seats', 'DELETE') THEN
            EXECUTE 'GRANT INSERT, UPDATE, DELETE ON pgjobs_tickets TO ' || grantee;
        END IF;
        IF has_table_privilege(grantee::oid, 'limit_uses', 'INSERT') THEN
            EXECUTE 'GRANT DELETE ON limit_uses TO ' || grantee;
        END IF;
    END LOOP;
END
$$;
