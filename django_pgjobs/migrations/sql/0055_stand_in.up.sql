-- 0055_stand_in: record how long workers have stood in for maintenance, and when it last swept the argument files.
--
-- Locks: none on existing tables.

CREATE TABLE pgjobs_maintenance (
    id                smallint    NOT NULL DEFAULT 1,
    stand_in_since    timestamptz,
    stand_in_seen_at  timestamptz,
    files_swept_at    timestamptz,

    CONSTRAINT pgjobs_maintenance_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_maintenance_id CHECK (id = 1)
);

-- Maintenance that doesn't own the tables must keep working. So a role that may be the leader may write this too.
DO $$
DECLARE
    role_name text;
BEGIN
    FOR role_name IN
        SELECT coalesce(nullif(given.grantee, 0)::regrole::text, 'PUBLIC')
        FROM pg_class
        CROSS JOIN aclexplode(pg_class.relacl) AS given
        WHERE pg_class.oid = 'maintenance_leader'::regclass AND given.privilege_type = 'UPDATE'
    LOOP
        EXECUTE 'GRANT SELECT, INSERT, UPDATE ON pgjobs_maintenance TO ' || role_name;
    END LOOP;
END
$$;
