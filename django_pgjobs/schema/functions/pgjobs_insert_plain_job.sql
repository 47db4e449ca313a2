-- Inserts one job without options, with a cached plan.
--
-- It omits priority_worth, which has no effect at priority 0. store/ddl.py fills in the braces.
CREATE FUNCTION pgjobs_insert_plain_job_{hash}({parameters}, OUT _id bigint)
LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO jobs_active (epoch, created_at, scheduled_at, status,
        job_name, queue_name, tenant_id, payload, payload_version, max_attempts, meta)
    VALUES ((SELECT last_value FROM jobs_epoch), statement_timestamp(), statement_timestamp(), 'pending',
        %(job_name)s::text, %(queue)s::text, %(tenant_id)s::bigint, %(payload)s::jsonb,
        %(payload_version)s::smallint, %(max_attempts)s::integer, %(meta)s::jsonb)
    RETURNING id INTO _id;
END
$$;
