-- 0030_plans: the functions that have changed.
--
-- Locks: no table.

CREATE OR REPLACE FUNCTION pgjobs_enqueue(
    job_name         text,
    arguments        jsonb     DEFAULT '{}',
    queue            text      DEFAULT 'default',
    priority         integer   DEFAULT 0,
    max_attempts     integer   DEFAULT 3,
    delay            interval  DEFAULT '0',
    tenant           bigint    DEFAULT 0,
    idempotency_key  text      DEFAULT NULL,
    group_key        text      DEFAULT NULL,
    payload_version  integer   DEFAULT 1
)
RETURNS bigint
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
#variable_conflict use_variable
DECLARE
    due timestamptz := statement_timestamp() + greatest(delay, interval '0');
    job_id bigint;
BEGIN
    IF jsonb_typeof(arguments) IS DISTINCT FROM 'object' THEN
        RAISE EXCEPTION 'The arguments of % must be an object with the names of parameters as keys.', job_name
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    LOOP
        INSERT INTO jobs_active AS job (
            epoch, tenant_id, created_at, scheduled_at, status, max_attempts, priority, priority_worth,
            job_name, queue_name, idempotency_key, group_key, payload, payload_version
        )
        SELECT jobs_epoch.last_value, tenant, statement_timestamp(), due,
            CASE WHEN due > statement_timestamp() THEN 'scheduled' ELSE 'pending' END::job_status,
            max_attempts, priority,
            coalesce(
                (
                    SELECT extract(epoch FROM queue_config.priority_aging) * 1000
                    FROM queue_config
                    WHERE queue_config.queue_name = queue
                ),
                70368744177664
            )::bigint,
            job_name, queue, idempotency_key, group_key, arguments, payload_version
        FROM jobs_epoch
        ON CONFLICT DO NOTHING
        RETURNING job.id INTO job_id;
        IF job_id IS NOT NULL THEN
            IF group_key IS NOT NULL THEN
                INSERT INTO job_places (gate, job_id) VALUES ('group ' || tenant || '/' || group_key, job_id);
            END IF;
            RETURN job_id;
        END IF;
        BEGIN
            UPDATE jobs_active AS job
            SET idempotency_key = NULL,
                meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key)
            WHERE job.tenant_id = tenant
                AND job.job_name = pgjobs_enqueue.job_name
                AND job.idempotency_key = pgjobs_enqueue.idempotency_key
                AND job.expires_at <= statement_timestamp()
                AND job.started_at IS NULL;
        EXCEPTION WHEN insufficient_privilege THEN
            -- A role that may only insert jobs still gets the holder.
            NULL;
        END;
        SELECT job.id
        INTO job_id
        FROM jobs_active AS job
        WHERE job.tenant_id = tenant
            AND job.job_name = pgjobs_enqueue.job_name
            AND job.idempotency_key = pgjobs_enqueue.idempotency_key;
        IF job_id IS NOT NULL THEN
            BEGIN
                INSERT INTO job_keys (tenant_id, job_name, idempotency_key, job_id, taken_at, expires_at)
                SELECT tenant, need.name, '{}#' || gen_random_uuid(), job.id,
                    statement_timestamp(), statement_timestamp() + interval '1 year'
                FROM jobs_active AS job
                CROSS JOIN jsonb_array_elements_text(job.meta -> 'workflows') AS workflow (id)
                CROSS JOIN concat('pgjobs: needed ', job.id, '/', workflow.id) AS need (name)
                WHERE job.id = job_id
                    AND NOT EXISTS (
                        SELECT FROM job_keys AS kept
                        WHERE kept.tenant_id = tenant AND kept.job_name = need.name AND starts_with(kept.idempotency_key, '{}#')
                    );
            EXCEPTION WHEN insufficient_privilege THEN
                NULL;
            END;
            RETURN job_id;
        END IF;
        -- Its holder has expired or just finished: the key is free.
    END LOOP;
END
$$;
