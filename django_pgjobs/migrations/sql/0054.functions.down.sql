-- 0054.functions: the functions that have changed. Written by `make schema`.
--
-- Locks: no table.

CREATE OR REPLACE FUNCTION pgjobs_after_end(job jobs_completed) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF job.status <> 'completed' THEN
        PERFORM enqueue_hook(
            job.id, job.status, job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta
        );
    END IF;
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT gate FROM pgjobs_gates_of(job.id, job.tenant_id, job.batch_id, job.group_key);
    RETURN job.batch_id;
END
$$;

CREATE OR REPLACE FUNCTION enqueue_hook(
    ended_id         bigint,
    ended_status     job_status,
    ended_name       text,
    tenant           bigint,
    ended_arguments  jsonb,
    ended_version    integer,
    ended_meta       jsonb
)
RETURNS bigint
LANGUAGE plpgsql AS $$
DECLARE
    hook job_hooks;
    hook_id bigint;
BEGIN
    SELECT * INTO hook FROM job_hooks WHERE job_hooks.job_name = ended_name;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    hook_id := pgjobs_enqueue(
        hook.hook_name,
        (
            SELECT coalesce(jsonb_object_agg(given.key, given.value), '{}')
            FROM jsonb_each(ended_arguments) AS given
            WHERE hook.arguments IS NULL OR given.key = ANY (hook.arguments)
        ),
        queue => hook.queue_name,
        priority => hook.priority,
        max_attempts => hook.max_attempts,
        tenant => tenant,
        payload_version => least(ended_version, hook.version)
    );
    IF ended_meta ?| ARRAY['data', 'language', 'tenant_key'] THEN
        UPDATE jobs_active AS job
        SET meta = (
            SELECT jsonb_object_agg(given.key, given.value)
            FROM jsonb_each(ended_meta) AS given
            WHERE given.key IN ('data', 'language', 'tenant_key')
        )
        WHERE job.id = hook_id;
    END IF;
    INSERT INTO job_dependencies (job_id, parent_id, is_batch, wants, status)
    VALUES (hook_id, ended_id, false, 'failure', ended_status);
    RETURN hook_id;
END
$$;

CREATE OR REPLACE FUNCTION pgjobs_enqueue(
    job_name         text,
    arguments        jsonb     DEFAULT '{}',
    queue            text      DEFAULT NULL,
    priority         integer   DEFAULT NULL,
    max_attempts     integer   DEFAULT NULL,
    delay            interval  DEFAULT '0',
    tenant           bigint    DEFAULT 0,
    idempotency_key  text      DEFAULT NULL,
    group_key        text      DEFAULT NULL,
    payload_version  integer   DEFAULT NULL
)
RETURNS bigint
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
#variable_conflict use_variable
DECLARE
    due timestamptz := statement_timestamp() + greatest(delay, interval '0');
    job_id bigint;
    declared pgjobs_declarations;
    is_provisional boolean;
    holder_id bigint;
    former_id bigint;
BEGIN
    IF jsonb_typeof(arguments) IS DISTINCT FROM 'object' THEN
        RAISE EXCEPTION 'The arguments of % must be an object with the names of parameters as keys.', job_name
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF has_table_privilege('pgjobs_declarations'::text, 'SELECT') THEN
        SELECT * INTO declared FROM pgjobs_declarations AS known WHERE known.job_name = job_name;
    END IF;
    is_provisional := declared.job_name IS NULL AND max_attempts IS NULL
        AND has_column_privilege('jobs_active'::text, 'meta', 'INSERT');
    queue := coalesce(queue, declared.queue_name, 'default');
    priority := coalesce(priority, declared.priority, 0);
    max_attempts := coalesce(max_attempts, declared.max_attempts, 3);
    payload_version := coalesce(payload_version, declared.payload_version, 1);
    IF idempotency_key IS NULL AND declared.unique_by = '{}' THEN
        idempotency_key := '*';
    ELSIF idempotency_key IS NULL AND declared.unique_by IS NOT NULL THEN
        idempotency_key := pgjobs_key(declared.key_defaults || arguments, VARIADIC declared.unique_by);
    END IF;
    IF group_key IS NULL AND declared.group_by IS NOT NULL THEN
        group_key := pgjobs_key(declared.key_defaults || arguments, VARIADIC declared.group_by);
    END IF;
    LOOP
        IF declared.unique_for IS NOT NULL THEN
            SELECT coalesce(
                    (SELECT holder.id FROM (SELECT entry.id, entry.meta FROM (
                        SELECT one.id, one.meta, ((one.expires_at IS NOT NULL AND one.expires_at <= statement_timestamp() AND one.started_at IS NULL) OR (one.expires_at <= statement_timestamp() AND one.meta -> 'expiring_claim' = to_jsonb(one.claims)) IS TRUE) AS is_expired
                        FROM jobs_active AS one
                        WHERE one.tenant_id = tenant AND one.job_name = job_name AND one.idempotency_key = idempotency_key
                        LIMIT 1
                    ) AS entry WHERE NOT entry.is_expired) AS holder),
                    (SELECT period.job_id FROM (
                        SELECT kept.job_id, kept.taken_at
                        FROM job_keys AS kept
                        WHERE kept.tenant_id = tenant
                            AND kept.job_name = job_name
                            AND kept.idempotency_key = idempotency_key
                            AND kept.expires_at > statement_timestamp()
                        LIMIT 1
                    ) AS period WHERE (SELECT ended.status = 'completed' FROM jobs_completed AS ended WHERE ended.id = period.job_id AND ended.completed_at >= '-infinity' LIMIT 1))
                ),
                (SELECT former.job_id FROM (
                    SELECT kept.job_id, kept.taken_at
                    FROM job_keys AS kept
                    WHERE kept.tenant_id = tenant
                        AND kept.job_name = job_name
                        AND kept.idempotency_key = idempotency_key
                        AND kept.expires_at > statement_timestamp()
                    LIMIT 1
                ) AS former)
            INTO holder_id, former_id;
            IF holder_id IS NULL THEN
                INSERT INTO job_keys AS kept (tenant_id, job_name, idempotency_key, job_id, taken_at, expires_at)
                VALUES (tenant, job_name, idempotency_key, 0, statement_timestamp(), statement_timestamp() + declared.unique_for)
                ON CONFLICT ON CONSTRAINT job_keys_pkey DO UPDATE
                SET taken_at = excluded.taken_at, expires_at = excluded.expires_at
                WHERE kept.expires_at <= statement_timestamp() OR kept.job_id = former_id;
                CONTINUE WHEN NOT FOUND;
            END IF;
        ELSIF idempotency_key IS NOT NULL AND has_table_privilege('job_places'::text, 'SELECT') THEN
            IF EXISTS (SELECT FROM job_places WHERE job_places.gate = ('key ' || tenant || '/'
                || substr(encode(sha256(convert_to(job_name, 'UTF8') || decode('00', 'hex') || convert_to(idempotency_key, 'UTF8')), 'hex'), 1, 32))) THEN
                holder_id := (
                    SELECT coalesce(
                        max(holder.id) FILTER (WHERE holder.meta -> 'former_key' IS NULL AND coalesce(holder.idempotency_key, idempotency_key) = idempotency_key),
                        max(holder.id) FILTER (WHERE holder.meta -> 'former_key' IS NULL),
                        max(holder.id)
                    ) AS id
                    FROM (
                        SELECT indexed.id FROM (
                            SELECT one.id, one.meta, ((one.expires_at IS NOT NULL AND one.expires_at <= statement_timestamp() AND one.started_at IS NULL) OR (one.expires_at <= statement_timestamp() AND one.meta -> 'expiring_claim' = to_jsonb(one.claims)) IS TRUE) AS is_expired
                            FROM jobs_active AS one
                            WHERE one.tenant_id = tenant AND one.job_name = job_name AND one.idempotency_key = idempotency_key
                            LIMIT 1
                        ) AS indexed
                        UNION ALL
                        SELECT one.job_id FROM job_places AS one WHERE one.gate = ('key ' || tenant || '/'
                            || substr(encode(sha256(convert_to(job_name, 'UTF8') || decode('00', 'hex') || convert_to(idempotency_key, 'UTF8')), 'hex'), 1, 32))
                    ) AS twin
                    CROSS JOIN LATERAL (
                        SELECT one.id, one.idempotency_key, one.held_by, one.meta
                        FROM jobs_active AS one
                        WHERE one.id = twin.id AND NOT ((one.expires_at IS NOT NULL AND one.expires_at <= statement_timestamp() AND one.started_at IS NULL) OR (one.expires_at <= statement_timestamp() AND one.meta -> 'expiring_claim' = to_jsonb(one.claims)) IS TRUE)
                        LIMIT 1
                    ) AS holder
                    WHERE holder.idempotency_key = idempotency_key
                        OR NOT coalesce(starts_with(holder.held_by, 'job ') OR starts_with(holder.held_by, 'batch '), false) AND holder.held_by IS DISTINCT FROM ('key ' || 'superseded')
                    HAVING count(*) > 0
                );
            END IF;
        END IF;
        IF holder_id IS NULL AND is_provisional THEN
            INSERT INTO jobs_active AS job (epoch, tenant_id, created_at, scheduled_at, status, max_attempts, priority, priority_worth,
            job_name, queue_name, idempotency_key, group_key, payload, payload_version, meta)
            VALUES ((SELECT jobs_epoch.last_value FROM jobs_epoch), tenant, statement_timestamp(), due,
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
            job_name, queue, idempotency_key, group_key, arguments, payload_version, jsonb_build_object('provisional_attempts', true))
            ON CONFLICT DO NOTHING
            RETURNING job.id INTO job_id;
        ELSIF holder_id IS NULL THEN
            INSERT INTO jobs_active AS job (epoch, tenant_id, created_at, scheduled_at, status, max_attempts, priority, priority_worth,
            job_name, queue_name, idempotency_key, group_key, payload, payload_version)
            VALUES ((SELECT jobs_epoch.last_value FROM jobs_epoch), tenant, statement_timestamp(), due,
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
            job_name, queue, idempotency_key, group_key, arguments, payload_version)
            ON CONFLICT DO NOTHING
            RETURNING job.id INTO job_id;
        END IF;
        IF job_id IS NOT NULL THEN
            IF declared.unique_for IS NOT NULL THEN
                UPDATE job_keys AS kept SET job_id = job_id
                WHERE kept.tenant_id = tenant AND kept.job_name = job_name AND kept.idempotency_key = idempotency_key;
            END IF;
            IF group_key IS NOT NULL THEN
                INSERT INTO job_places (gate, job_id) VALUES ('group ' || tenant || '/' || group_key, job_id);
            END IF;
            RETURN job_id;
        END IF;
        BEGIN
            IF has_column_privilege('jobs_active'::text, 'claims', 'SELECT') THEN
                UPDATE jobs_active AS job
                SET idempotency_key = NULL,
                    meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key)
                WHERE job.tenant_id = tenant
                    AND job.job_name = pgjobs_enqueue.job_name
                    AND job.idempotency_key = pgjobs_enqueue.idempotency_key AND ((job.expires_at IS NOT NULL AND job.expires_at <= statement_timestamp() AND job.started_at IS NULL) OR (job.expires_at <= statement_timestamp() AND job.meta -> 'expiring_claim' = to_jsonb(job.claims)) IS TRUE);
            ELSE
                UPDATE jobs_active AS job
                SET idempotency_key = NULL,
                    meta = coalesce(job.meta, '{}') || jsonb_build_object('expired_key', job.idempotency_key)
                WHERE job.tenant_id = tenant
                    AND job.job_name = pgjobs_enqueue.job_name
                    AND job.idempotency_key = pgjobs_enqueue.idempotency_key AND (job.expires_at IS NOT NULL AND job.expires_at <= statement_timestamp() AND job.started_at IS NULL);
            END IF;
        EXCEPTION WHEN insufficient_privilege THEN
            NULL;
        END;
        SELECT job.id
        INTO job_id
        FROM jobs_active AS job
        WHERE job.tenant_id = tenant
            AND job.job_name = pgjobs_enqueue.job_name
            AND job.idempotency_key = pgjobs_enqueue.idempotency_key;
        job_id := coalesce(holder_id, job_id);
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
    END LOOP;
END
$$;

CREATE OR REPLACE FUNCTION pgjobs_next_of_group(group_gate text) RETURNS TABLE (job_id bigint, place bigint)
LANGUAGE sql STABLE AS $$
    SELECT job_places.job_id, job_places.place
    FROM job_places
    WHERE job_places.gate = group_gate
        AND (
            SELECT (status <> 'scheduled' OR scheduled_at <= statement_timestamp())
                AND CASE
                    WHEN NOT coalesce(starts_with(held_by, 'job ') OR starts_with(held_by, 'batch '), false) THEN true
                    WHEN (
                        split_part(jobs_active.held_by, ' ', 2)::bigint > jobs_active.id
                        AND EXISTS (
                            SELECT FROM (
                                SELECT own.parent_id, hook.job_id AS hook_id
                                FROM job_dependencies AS own
                                JOIN job_dependencies AS hook ON hook.parent_id = own.parent_id AND hook.job_id > own.job_id
                                WHERE own.job_id = jobs_active.id
                                    AND own.status IS NULL
                                    AND (NOT hook.is_batch AND hook.status IS NOT NULL)
                            ) AS found
                            WHERE found.hook_id = split_part(jobs_active.held_by, ' ', 2)::bigint
                        )
                    ) THEN NOT pgjobs_waits_for_group(split_part(held_by, ' ', 2)::bigint, group_gate)
                    ELSE false
                END
            FROM jobs_active
            WHERE id = job_places.job_id
        )
    ORDER BY job_places.place
    LIMIT 1
$$;

DROP FUNCTION pgjobs_tenant_edited;

DROP FUNCTION pgjobs_owes_arguments;

CREATE OR REPLACE FUNCTION pgjobs_jobs_with_key(tenant bigint, name text, key text, key_gate text)
RETURNS TABLE (id bigint)
LANGUAGE sql STABLE AS $$
    SELECT id FROM jobs_active WHERE tenant_id = tenant AND job_name = name AND idempotency_key = key
    UNION
    SELECT job_id FROM job_places WHERE gate = key_gate
    UNION
    SELECT job_id FROM job_keys WHERE tenant_id = tenant AND job_name = name AND idempotency_key = key
$$;

DROP FUNCTION pgjobs_declaration_replaced;
