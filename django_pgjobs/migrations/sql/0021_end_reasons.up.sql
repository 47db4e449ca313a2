-- 0021_end_reasons: record why a job ended and what caused that, so that no message has to be parsed.
--
-- Existing rows keep nulls, as do those that earlier releases write.
--
-- Locks: ACCESS EXCLUSIVE on jobs_active, and on jobs_completed and its partitions, for milliseconds.

ALTER TABLE jobs_active ADD COLUMN cancel_end_reason text, ADD COLUMN cancel_cause_id bigint;

ALTER TABLE jobs_completed ADD COLUMN end_reason text, ADD COLUMN cause_id bigint, ADD COLUMN cause_gate text;

-- A role that may cancel jobs still may. Otherwise a worker's claims would fail at the first job that it has to cancel.
DO $$
DECLARE
    role_name text;
BEGIN
    FOR role_name IN
        SELECT coalesce(nullif(given.grantee, 0)::regrole::text, 'PUBLIC')
        FROM pg_attribute
        CROSS JOIN aclexplode(pg_attribute.attacl) AS given
        WHERE attrelid = 'jobs_active'::regclass AND attname = 'cancel_reason' AND given.privilege_type = 'UPDATE'
    LOOP
        EXECUTE 'GRANT UPDATE (cancel_end_reason, cancel_cause_id) ON jobs_active TO ' || role_name;
    END LOOP;
END
$$;
