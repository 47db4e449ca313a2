-- 0055.functions: the functions that have changed. Written by `make schema`.
--
-- Locks: no table.

CREATE OR REPLACE FUNCTION pgjobs_after_end(job jobs_completed) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    hook_id bigint;
BEGIN
    IF job.status <> 'completed' THEN
        hook_id := enqueue_hook(
            job.id, job.status, job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta
        );
        IF hook_id IS NOT NULL AND (coalesce(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), job.meta ->> 'key_gate') IS NOT NULL)
            AND (job.meta -> 'schedule' IS NULL OR job.status = 'cancelled' AND job.end_reason <> 'expired')
        THEN
            INSERT INTO job_places (gate, job_id) VALUES (('hook ' || coalesce(job.meta ->> 'key_gate', ('key ' || job.tenant_id || '/'
                || substr(encode(sha256(convert_to(job.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32)))), hook_id);
        END IF;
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
    older_job jsonb;
    inherited jsonb;
    tags jsonb;
BEGIN
    SELECT * INTO hook FROM job_hooks WHERE job_hooks.job_name = ended_name;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    older_job := ended_meta -> 'older_job';
    IF older_job IS NULL AND ended_version < greatest(
        hook.version,
        (SELECT declared.payload_version FROM pgjobs_declarations AS declared WHERE declared.job_name = ended_name)
    ) THEN
        older_job := jsonb_build_array(ended_name, ended_version);
    END IF;
    hook_id := pgjobs_enqueue(
        hook.hook_name,
        (
            SELECT coalesce(jsonb_object_agg(given.key, given.value), '{}')
            FROM jsonb_each(ended_arguments) AS given
            WHERE hook.arguments IS NULL OR older_job IS NOT NULL OR given.key = ANY (hook.arguments)
        ),
        queue => hook.queue_name,
        priority => hook.priority,
        max_attempts => hook.max_attempts,
        tenant => tenant,
        payload_version => least(ended_version, hook.version)
    );
    SELECT jsonb_object_agg(given.key, given.value)
    INTO inherited
    FROM jsonb_each(CASE WHEN jsonb_typeof(ended_meta) = 'object' THEN ended_meta END) AS given
    WHERE given.key IN ('data', 'language', 'active_zone', 'tenant_key', 'safe_text', 'parent_tags');
    tags := coalesce(ended_meta -> 'tags', '[]') || coalesce(ended_meta -> 'source_tags', '[]');
    IF tags <> '[]' THEN
        inherited := coalesce(inherited, '{}') || jsonb_build_object('source_tags', tags);
    END IF;
    IF older_job IS NOT NULL THEN
        inherited := coalesce(inherited, '{}') || jsonb_build_object('older_job', older_job);
    END IF;
    IF inherited IS NOT NULL THEN
        UPDATE jobs_active AS job SET meta = inherited WHERE job.id = hook_id;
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
    tenant           bigint    DEFAULT NULL,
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
    tenant_json text;
BEGIN
    IF jsonb_typeof(arguments) IS DISTINCT FROM 'object' THEN
        RAISE EXCEPTION 'The arguments of % must be an object with the names of parameters as keys.', job_name
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF has_table_privilege('pgjobs_declarations'::text, 'SELECT') THEN
        SELECT * INTO declared FROM pgjobs_declarations AS known WHERE known.job_name = job_name;
    END IF;
    IF tenant IS NULL AND declared.tenant_by IS NOT NULL THEN
        tenant_json := arguments -> declared.tenant_by;
        IF (CASE WHEN tenant_json ~ '^-?[0-9]+$' THEN abs(tenant_json::numeric) > 9223372036854775807 ELSE true END) THEN
            RAISE EXCEPTION '% takes its tenant from the argument "%", which is not an integer, so pass tenant => its id, or 0 for none.',
                job_name, declared.tenant_by USING ERRCODE = 'invalid_parameter_value';
        END IF;
        tenant := tenant_json::bigint;
    END IF;
    tenant := coalesce(tenant, 0);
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
                IF cardinality(ARRAY(
                    SELECT need.parent_id
                    FROM job_dependencies AS need
                    WHERE need.job_id = job_id
                        AND need.wants = 'success'
                        AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = job_id)
                )) > 0 THEN
                    PERFORM FROM jobs_active AS job WHERE job.id = job_id AND EXISTS (
                        WITH RECURSIVE needed (id) AS (
                            SELECT parent.id FROM (SELECT unnest((SELECT ARRAY(
                                SELECT need.parent_id
                                FROM job_dependencies AS need
                                WHERE need.job_id = job_id
                                    AND need.wants = 'success'
                                    AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = job_id)
                            ))) LIMIT (SELECT NULL::bigint)) AS parent (id)
                            UNION
                            SELECT parent.id FROM needed CROSS JOIN LATERAL (SELECT unnest((SELECT ARRAY(
                                SELECT need.parent_id
                                FROM job_dependencies AS need
                                WHERE need.job_id = needed.id
                                    AND need.wants = 'success'
                                    AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = needed.id)
                            ) || ARRAY(
                                SELECT member.id
                                FROM jobs_active AS member
                                WHERE member.batch_id = needed.id
                                    AND (member.cancel_requested OR coalesce(starts_with(member.held_by, 'job ') OR starts_with(member.held_by, 'batch '), false))
                            ))) LIMIT (SELECT NULL::bigint)) AS parent (id)
                        )
                        SELECT FROM needed
                        WHERE CASE WHEN ((SELECT probed.id FROM job_batches AS probed WHERE probed.id = needed.id) IS NOT NULL) THEN coalesce(
                            (SELECT true FROM job_batches WHERE job_batches.id = needed.id AND job_batches.purged > 0),
                            (SELECT true FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = needed.id AND (kept.status > 'completed' AND NOT (kept.fingerprint IS NOT DISTINCT FROM 'unneeded')) LIMIT 1),
                            (
                                SELECT true
                                FROM jobs_completed AS member
                                WHERE member.batch_id = needed.id AND member.completed_at >= '-infinity' AND (member.status > 'completed' AND NOT (member.fingerprint IS NOT DISTINCT FROM 'unneeded'))
                                LIMIT 1
                            ),
                            false
                        ) ELSE coalesce(
                            (
                                SELECT CASE WHEN jobs_active.cancel_requested THEN NOT ((own.meta ? 'former_key') IS TRUE OR (
                                    SELECT latest.job_id
                                    FROM (
                                        SELECT kept.job_id, kept.taken_at
                                        FROM job_keys AS kept
                                        WHERE kept.tenant_id = own.tenant_id
                                            AND kept.job_name = own.job_name
                                            AND kept.idempotency_key = ANY (ARRAY[coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))), coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                    || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' all', coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                        || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' ' || own.id])
                                            AND (kept.expires_at > statement_timestamp()) IS TRUE
                                        ORDER BY kept.taken_at DESC, kept.job_id = own.id DESC, kept.job_id DESC
                                        LIMIT 1
                                    ) AS latest
                                    WHERE latest.job_id <> own.id
                                        AND CASE
                                            WHEN own.meta ? 'former_key' THEN true
                                            WHEN coalesce(starts_with(own.meta ->> 'key_gate', 'debounce '), false) AND own.generation = 0
                                                THEN (latest.taken_at, latest.job_id) > (coalesce(own.started_at, own.created_at), own.id)
                                                    OR latest.job_id > own.id AND ((SELECT sent.job_id FROM pgjobs_messages AS sent WHERE sent.job_id = own.id LIMIT 1) IS NOT NULL)
                                            ELSE (latest.taken_at, latest.job_id) > (own.created_at, own.id)
                                        END
                                ) IS NOT NULL) ELSE ((jobs_active.meta ?& ARRAY['forfeited', 'expired_key']) IS TRUE) END
                                FROM jobs_active
                                CROSS JOIN LATERAL (
                                    SELECT jobs_active.id, jobs_active.tenant_id, jobs_active.job_name, jobs_active.idempotency_key, jobs_active.meta,
                                        jobs_active.created_at, jobs_active.started_at, 1 AS generation
                                ) AS own
                                WHERE jobs_active.id = needed.id
                            ),
                            (
                                SELECT (saved.status > 'completed' AND NOT (saved.fingerprint IS NOT DISTINCT FROM 'unneeded'))
                                FROM job_dependencies AS saved
                                WHERE saved.parent_id = needed.id AND saved.wants = 'success' AND saved.status IS NOT NULL
                                LIMIT 1
                            ),
                            (SELECT (ended.status > 'completed' AND NOT (ended.fingerprint IS NOT DISTINCT FROM 'unneeded')) FROM pgjobs_find_finished(ARRAY[needed.id] || ARRAY(SELECT parent_table.id FROM ONLY jobs_completed AS parent_table)) AS ended LIMIT 1),
                            true
                        ) END
                    ) FOR NO KEY UPDATE;
                    IF FOUND AND (EXISTS (
                        WITH RECURSIVE needed (id) AS (
                            SELECT parent.id FROM (SELECT unnest((SELECT ARRAY(
                                SELECT need.parent_id
                                FROM job_dependencies AS need
                                WHERE need.job_id = job_id
                                    AND need.wants = 'success'
                                    AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = job_id)
                            ))) LIMIT (SELECT NULL::bigint)) AS parent (id)
                            UNION
                            SELECT parent.id FROM needed CROSS JOIN LATERAL (SELECT unnest((SELECT ARRAY(
                                SELECT need.parent_id
                                FROM job_dependencies AS need
                                WHERE need.job_id = needed.id
                                    AND need.wants = 'success'
                                    AND (SELECT coalesce(starts_with(waiter.held_by, 'job ') OR starts_with(waiter.held_by, 'batch '), false) FROM jobs_active AS waiter WHERE waiter.id = needed.id)
                            ) || ARRAY(
                                SELECT member.id
                                FROM jobs_active AS member
                                WHERE member.batch_id = needed.id
                                    AND (member.cancel_requested OR coalesce(starts_with(member.held_by, 'job ') OR starts_with(member.held_by, 'batch '), false))
                            ))) LIMIT (SELECT NULL::bigint)) AS parent (id)
                        )
                        SELECT FROM needed
                        WHERE CASE WHEN ((SELECT probed.id FROM job_batches AS probed WHERE probed.id = needed.id) IS NOT NULL) THEN coalesce(
                            (SELECT true FROM job_batches WHERE job_batches.id = needed.id AND job_batches.purged > 0),
                            (SELECT true FROM pgjobs_batch_outcomes AS kept WHERE kept.batch_id = needed.id AND (kept.status > 'completed' AND NOT (kept.fingerprint IS NOT DISTINCT FROM 'unneeded')) LIMIT 1),
                            (
                                SELECT true
                                FROM jobs_completed AS member
                                WHERE member.batch_id = needed.id AND member.completed_at >= '-infinity' AND (member.status > 'completed' AND NOT (member.fingerprint IS NOT DISTINCT FROM 'unneeded'))
                                LIMIT 1
                            ),
                            false
                        ) ELSE coalesce(
                            (
                                SELECT CASE WHEN jobs_active.cancel_requested THEN NOT ((own.meta ? 'former_key') IS TRUE OR (
                                    SELECT latest.job_id
                                    FROM (
                                        SELECT kept.job_id, kept.taken_at
                                        FROM job_keys AS kept
                                        WHERE kept.tenant_id = own.tenant_id
                                            AND kept.job_name = own.job_name
                                            AND kept.idempotency_key = ANY (ARRAY[coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))), coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                    || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' all', coalesce(own.meta ->> 'key_gate', ('key ' || own.tenant_id || '/'
                                                        || substr(encode(sha256(convert_to(own.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(own.meta ->> 'shared_key', own.idempotency_key, own.meta ->> 'former_key', own.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' ' || own.id])
                                            AND (kept.expires_at > statement_timestamp()) IS TRUE
                                        ORDER BY kept.taken_at DESC, kept.job_id = own.id DESC, kept.job_id DESC
                                        LIMIT 1
                                    ) AS latest
                                    WHERE latest.job_id <> own.id
                                        AND CASE
                                            WHEN own.meta ? 'former_key' THEN true
                                            WHEN coalesce(starts_with(own.meta ->> 'key_gate', 'debounce '), false) AND own.generation = 0
                                                THEN (latest.taken_at, latest.job_id) > (coalesce(own.started_at, own.created_at), own.id)
                                                    OR latest.job_id > own.id AND ((SELECT sent.job_id FROM pgjobs_messages AS sent WHERE sent.job_id = own.id LIMIT 1) IS NOT NULL)
                                            ELSE (latest.taken_at, latest.job_id) > (own.created_at, own.id)
                                        END
                                ) IS NOT NULL) ELSE ((jobs_active.meta ?& ARRAY['forfeited', 'expired_key']) IS TRUE) END
                                FROM jobs_active
                                CROSS JOIN LATERAL (
                                    SELECT jobs_active.id, jobs_active.tenant_id, jobs_active.job_name, jobs_active.idempotency_key, jobs_active.meta,
                                        jobs_active.created_at, jobs_active.started_at, 1 AS generation
                                ) AS own
                                WHERE jobs_active.id = needed.id
                            ),
                            (
                                SELECT (saved.status > 'completed' AND NOT (saved.fingerprint IS NOT DISTINCT FROM 'unneeded'))
                                FROM job_dependencies AS saved
                                WHERE saved.parent_id = needed.id AND saved.wants = 'success' AND saved.status IS NOT NULL
                                LIMIT 1
                            ),
                            (SELECT (ended.status > 'completed' AND NOT (ended.fingerprint IS NOT DISTINCT FROM 'unneeded')) FROM pgjobs_find_finished(ARRAY[needed.id] || ARRAY(SELECT parent_table.id FROM ONLY jobs_completed AS parent_table)) AS ended LIMIT 1),
                            true
                        ) END
                    )) THEN
                        WITH freed AS (
                            UPDATE jobs_active AS job
                            SET idempotency_key = NULL,
                                meta = coalesce(job.meta, '{}') || jsonb_strip_nulls(jsonb_build_object('expired_key', job.idempotency_key))
                            WHERE job.id = ANY (ARRAY[job_id])
                            RETURNING job.id, job.meta ->> 'key_gate' AS gate
                        )
                        DELETE FROM job_places
                        USING freed
                        WHERE job_places.gate = freed.gate AND job_places.job_id = freed.id;
                        UPDATE jobs_active
                        SET meta = coalesce(jobs_active.meta, '{}') || jsonb_build_object('forfeited', true)
                        WHERE jobs_active.id = job_id;
                        job_id := NULL;
                        holder_id := NULL;
                        CONTINUE;
                    END IF;
                END IF;
            EXCEPTION WHEN insufficient_privilege THEN
                NULL;
            END;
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
