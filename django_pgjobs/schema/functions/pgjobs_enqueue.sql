-- Public: enqueues a job from SQL, in the caller's transaction.
--
-- It returns the job's id, or that of the job that holds the key. It takes the key of an expired or doomed job. A
-- workflow's child that it returns is spared by cancel(children=True), as in record_needs. An option that is
-- null comes from pgjobs_declarations.
CREATE FUNCTION pgjobs_enqueue(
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
    -- A restore without privileges loses the grant to PUBLIC.
    IF has_table_privilege('pgjobs_declarations'::text, 'SELECT') THEN
        SELECT * INTO declared FROM pgjobs_declarations AS known WHERE known.job_name = job_name;
    END IF;
    IF tenant IS NULL AND declared.tenant_by IS NOT NULL THEN
        tenant_json := arguments -> declared.tenant_by;
        -- Only Python can hash a UUID or a string.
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
            -- As in take_keys. One snapshot, so that a job that is finishing is seen in one of its tables.
            SELECT coalesce(
                    (SELECT holder.id FROM @indexed_holder(tenant, job_name, idempotency_key) AS holder),
                    @finished_holder(tenant, job_name, idempotency_key, '-infinity')
                ),
                (SELECT former.job_id FROM @key_period(tenant, job_name, idempotency_key) AS former)
            INTO holder_id, former_id;
            IF holder_id IS NULL THEN
                INSERT INTO job_keys AS kept (@key_columns())
                VALUES (tenant, job_name, idempotency_key, 0, statement_timestamp(), statement_timestamp() + declared.unique_for)
                ON CONFLICT ON CONSTRAINT job_keys_pkey DO UPDATE
                SET taken_at = excluded.taken_at, expires_at = excluded.expires_at
                WHERE kept.expires_at <= statement_timestamp() OR kept.job_id = former_id;
                CONTINUE WHEN NOT FOUND;
            END IF;
        ELSIF idempotency_key IS NOT NULL AND has_table_privilege('job_places'::text, 'SELECT') THEN
            -- A job's next run, or one that replace has added, has its key outside the unique index.
            IF EXISTS (SELECT FROM job_places WHERE job_places.gate = @key_gate(tenant, job_name, idempotency_key)) THEN
                holder_id := @unfinished_holder(tenant, job_name, idempotency_key);
            END IF;
        END IF;
        IF holder_id IS NULL AND is_provisional THEN
            INSERT INTO jobs_active AS job (@public_columns(), meta)
            VALUES (@public_values(), jsonb_build_object('provisional_attempts', true))
            ON CONFLICT DO NOTHING
            RETURNING job.id INTO job_id;
        ELSIF holder_id IS NULL THEN
            INSERT INTO jobs_active AS job (@public_columns())
            VALUES (@public_values())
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
                @free_public_key() AND @is_too_late(job, statement_timestamp());
            ELSE
                @free_public_key() AND @has_expired(job, statement_timestamp());
            END IF;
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
        job_id := coalesce(holder_id, job_id);
        IF job_id IS NOT NULL THEN
            BEGIN
                -- As in free_doomed_holder_key. Until the holder is locked, a redrive of its parent can let it start.
                IF cardinality(@needed_parents(job_id)) > 0 THEN
                    PERFORM FROM jobs_active AS job WHERE job.id = job_id AND @is_doomed(job_id) FOR NO KEY UPDATE;
                    IF FOUND AND (@is_doomed(job_id)) THEN
                        @free_keys(ARRAY[job_id]);
                        @forfeit(job_id);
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
        -- Its holder has expired or just finished: the key is free.
    END LOOP;
END
$$;
