-- 0054_defaults: what the defaults of 0.15 need. New tables, and no lost retry.
--
-- Locks: the rows of the jobs that it changes, and ACCESS EXCLUSIVE on pgjobs_declarations and tenant_config, for milliseconds.

-- Which database the jobs run in, so that a copy can be recognized.
CREATE TABLE pgjobs_origin (
    id             smallint NOT NULL DEFAULT 1,
    cluster_id     text     NOT NULL,
    database_name  text     NOT NULL,
    storage_id     text     NOT NULL,

    CONSTRAINT pgjobs_origin_pkey PRIMARY KEY (id),
    CONSTRAINT pgjobs_origin_id CHECK (id = 1)
);

-- Every worker reads it, even with the grants of 0.14.4.
GRANT SELECT ON pgjobs_origin TO PUBLIC;

-- How long workers have stood in for maintenance, and when it last swept the argument files.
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

-- The forms that were posted in the admin, so that a repeat doesn't act again.
CREATE TABLE pgjobs_form_posts (
    digest     text        NOT NULL,
    posted_at  timestamptz NOT NULL,
    result     bytea,

    CONSTRAINT pgjobs_form_posts_pkey PRIMARY KEY (digest)
);

-- The admin must keep working. So a role that may write the audit log may write this too.
DO $$
DECLARE
    role_name text;
BEGIN
    FOR role_name IN
        SELECT coalesce(nullif(given.grantee, 0)::regrole::text, 'PUBLIC')
        FROM pg_class
        CROSS JOIN aclexplode(pg_class.relacl) AS given
        WHERE pg_class.oid = 'admin_audit_log'::regclass AND given.privilege_type = 'INSERT'
    LOOP
        EXECUTE 'GRANT SELECT, INSERT, UPDATE, DELETE ON pgjobs_form_posts TO ' || role_name;
    END LOOP;
END
$$;

-- Up to 0.14, a site without DEFAULTS applied expires_at only until a job's first start. Such a site's declarations
-- have no queue. Its started jobs lose their expiry if is_late_retry would cancel them, now or later.
UPDATE jobs_active AS job
SET expires_at = NULL
WHERE job.expires_at IS NOT NULL
    AND NOT EXISTS (SELECT FROM pgjobs_declarations WHERE pgjobs_declarations.queue_name IS NOT NULL)
    -- A worker that applies the expiry to retries has left this mark.
    AND (job.meta ? 'expiring_claim') IS NOT TRUE
    -- The rest is the fragment is_late_retry. A superseded job is cancelled in any case, so it needs no exception.
    AND CASE
        WHEN job.started_at IS NULL OR job.meta #> '{data,pgjobs_max_age}' BETWEEN '0' AND '1e11' THEN false
        WHEN (SELECT saved.cursor IS NOT NULL FROM job_cursors AS saved WHERE saved.job_id = job.id) THEN false
        WHEN EXISTS (
            SELECT FROM pgjobs_steps AS step
            WHERE step.job_id = job.id AND (step.result IS NOT NULL OR step.kind <> 'step')
        ) THEN false
        ELSE job.meta ? 'outages'
            OR EXISTS (SELECT FROM pgjobs_steps AS step WHERE step.job_id = job.id AND step.error IS NOT NULL)
            OR (
                SELECT latest.outcome <> 'snoozed' OR latest.error_class IS NOT NULL
                FROM pgjobs_last_ending(job.id, job.generation, job.claims - (job.status = 'running')::integer) AS latest
            )
    END;

-- The argument from which pgjobs_enqueue takes a job's tenant.
ALTER TABLE pgjobs_declarations ADD COLUMN tenant_by text;

CREATE TRIGGER pgjobs_declarations_replaced BEFORE UPDATE OF key_defaults ON pgjobs_declarations
    FOR EACH ROW EXECUTE FUNCTION pgjobs_declaration_replaced();

-- A role that may store declarations still may.
DO $$
DECLARE
    role_name text;
BEGIN
    FOR role_name IN
        SELECT coalesce(nullif(given.grantee, 0)::regrole::text, 'PUBLIC')
        FROM pg_attribute
        CROSS JOIN aclexplode(pg_attribute.attacl) AS given
        WHERE attrelid = 'pgjobs_declarations'::regclass AND attname = 'key_defaults' AND given.privilege_type = 'UPDATE'
    LOOP
        EXECUTE 'GRANT UPDATE (tenant_by) ON pgjobs_declarations TO ' || role_name;
    END LOOP;
END
$$;

-- A tenant's pause. This comes last, because claims wait for its lock until the migration commits.
ALTER TABLE tenant_config
    ADD COLUMN paused_until timestamptz,
    ADD COLUMN cap_after_pause integer,
    ADD CONSTRAINT tenant_config_cap_after_pause CHECK (cap_after_pause > 0);

CREATE INDEX tenant_config_pause_ends ON tenant_config (paused_until) WHERE paused_until IS NOT NULL;

CREATE TRIGGER tenant_config_edited BEFORE UPDATE ON tenant_config
    FOR EACH ROW WHEN (NEW.max_concurrent_jobs IS DISTINCT FROM 0 OR OLD.max_concurrent_jobs IS DISTINCT FROM 0)
    EXECUTE FUNCTION pgjobs_tenant_edited();
