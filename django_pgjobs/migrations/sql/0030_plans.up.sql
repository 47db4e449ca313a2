-- 0030_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

CREATE FUNCTION pgjobs_insert_job_a0d10323(_now timestamptz, _job_name text, _tenant_id bigint, _queue text, _priority smallint, _max_attempts integer, _payload jsonb, _payload_version smallint, _meta jsonb, _group_key text, _idempotency_key text, _expires_at timestamptz, _expires_in interval, _scheduled_at timestamptz, _delay interval, _key_gate text, _count integer, OUT _id bigint, OUT _notified bigint)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    INSERT INTO jobs_active (job_name, tenant_id, queue_name, priority, max_attempts, payload, payload_version, meta, group_key, idempotency_key, created_at, epoch, scheduled_at, expires_at, status, priority_worth)
    SELECT _job_name, _tenant_id, _queue, _priority, _max_attempts, _payload, _payload_version, _meta, _group_key, _idempotency_key,
        _now,
        (SELECT jobs_epoch.last_value FROM jobs_epoch),
        due.scheduled_at,
        coalesce(_expires_at, due.scheduled_at + _expires_in),
        CASE WHEN due.scheduled_at > _now THEN 'scheduled' ELSE 'pending' END::job_status,
        coalesce(
            (SELECT extract(epoch FROM queue_config.priority_aging) * 1000 FROM queue_config WHERE queue_config.queue_name = _queue),
            70368744177664
        )::bigint
    FROM (SELECT coalesce(_scheduled_at, _now + _delay, _now) AS scheduled_at) AS due
    WHERE _key_gate IS NULL
        OR NOT EXISTS (SELECT FROM job_places WHERE job_places.gate = _key_gate)
    ON CONFLICT (tenant_id, job_name, idempotency_key) WHERE idempotency_key IS NOT NULL DO NOTHING
    RETURNING id,
        created_at
    INTO _id, _now;
    IF _id IS NOT NULL AND _group_key IS NOT NULL THEN
        INSERT INTO job_places (gate, job_id)
        SELECT job.gate,
            given.id
        FROM unnest(ARRAY[_id]) WITH ORDINALITY AS given (id, position)
        CROSS JOIN LATERAL (
            SELECT ('group ' || jobs_active.tenant_id || '/' || jobs_active.group_key) AS gate
            FROM jobs_active
            WHERE jobs_active.id = given.id
                AND jobs_active.group_key IS NOT NULL
            LIMIT 1
        ) AS job
        ORDER BY given.position;
    END IF;
    IF _id IS NOT NULL AND _count > 0 THEN
        SELECT count(pg_notify(idle.channel, _queue)) AS notified
        FROM (
            SELECT job_workers.channel
            FROM job_workers
            WHERE _queue = ANY (job_workers.idle_queues)
                AND job_workers.channel IS NOT NULL
                AND job_workers.heartbeat_at > clock_timestamp() - interval '10 minutes'
            ORDER BY random()
            LIMIT _count
        ) AS idle
        WHERE pg_notification_queue_usage() < 0.5
        INTO _notified;
    END IF;
END
$$;

CREATE FUNCTION pgjobs_insert_plain_job_97109e23(_now timestamptz, _job_name text, _queue text, _tenant_id bigint, _payload jsonb, _payload_version smallint, _max_attempts integer, _meta jsonb, OUT _id bigint)
LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO jobs_active (epoch, created_at, scheduled_at, status,
        job_name, queue_name, tenant_id, payload, payload_version, max_attempts, meta)
    VALUES ((SELECT last_value FROM jobs_epoch), _now, _now, 'pending',
        _job_name, _queue, _tenant_id, _payload,
        _payload_version, _max_attempts, _meta)
    RETURNING id INTO _id;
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

CREATE FUNCTION pgjobs_plan_claim_jobs_da981369(bigint, text, integer, timestamptz, integer, float8, integer, boolean, integer, float8, text, interval)
RETURNS TABLE ("id" bigint, "job_name" text, "tenant_id" bigint, "queue_name" text, "priority" smallint, "claim_order" bigint, "fence_token" bigint, "attempt" integer, "max_attempts" integer, "claims" integer, "payload" text, "payload_version" smallint, "meta" text, "losses" smallint, "group_key" text, "refused_by" text, "waited_ms" bigint, "created_us" bigint, "expires_in" double precision, "last_tenant" bigint, "carry" bigint, "reach" double precision, "mean_weight" double precision, "sole_tenant" bigint, "is_truncated" boolean, "capped" bigint[])
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH tenants AS MATERIALIZED (
    SELECT tenant_id,
        row_number() OVER (ORDER BY tenant_id <= $1::bigint, tenant_id) AS step,
        array_agg(epoch) AS epochs,
        array_agg(claim_order) AS claim_orders,
        array_agg(job_id) AS ids
    FROM (
        SELECT tenant_id, epoch, claim_order, job_id
        FROM tenants_with_jobs($2::text, $1::bigint, $3::integer)
        ORDER BY tenant_id, claim_order, job_id
    ) AS front
    GROUP BY tenant_id
    ORDER BY step
    LIMIT $3::integer
),
clock AS MATERIALIZED (
    SELECT now, (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
    FROM (SELECT coalesce($4::timestamptz, clock_timestamp()) AS now) AS read
),
running_epochs AS MATERIALIZED (
    SELECT newest.last_value AS newest,
        ARRAY(SELECT generate_series(oldest.last_value, newest.last_value)) AS all_of_them
    FROM jobs_running_epoch_low AS oldest,
        jobs_running_epoch AS newest
),
entitled AS MATERIALIZED (
    SELECT tenants.tenant_id,
        tenants.step,
        coalesce(
            config.quota_weight * power(2.0::float8, config.priority_boost),
            $5::integer
        )::float8 AS weight,
        (
            SELECT count(*)
            FROM jobs_active AS job
            WHERE job.epoch = ANY ((SELECT all_of_them FROM running_epochs)::bigint[])
                AND job.tenant_id = tenants.tenant_id
                AND job.queue_name = $2::text
                AND job.locked_at IS NOT NULL
        ) AS running,
        config.max_concurrent_jobs IS NOT NULL AS is_capped,
        CASE
            WHEN config.max_concurrent_jobs IS NULL THEN 2147483647
            ELSE room_under_cap(config.tenant_id)
        END AS room
    FROM tenants
    LEFT JOIN tenant_config AS config ON config.tenant_id = tenants.tenant_id
),
totals AS MATERIALIZED (
    SELECT count(*) >= $3::integer AS is_truncated,
        (array_agg(tenant_id ORDER BY step DESC))[1] AS last_tenant,
        CASE WHEN count(*) = 1 THEN min(tenant_id) END AS sole_tenant,
        coalesce(array_agg(tenant_id) FILTER (WHERE is_capped), '{}') AS capped,
        avg(weight) FILTER (WHERE room > 0) AS mean_weight,
        sum(weight) FILTER (WHERE room > 0) AS weight,
        sum(running) FILTER (WHERE room > 0) AS running,
        CASE
            WHEN count(*) >= $3::integer
                THEN sum(weight) FILTER (WHERE room > 0) / $6::float8
                    * greatest(1, $7::integer / $3::integer::float8)
            ELSE $7::integer
        END AS jobs
    FROM entitled
),
needs AS (
    SELECT entitled.tenant_id,
        entitled.step,
        entitled.room,
        totals.jobs,
        least(
            entitled.room,
            greatest(0, (totals.running + totals.jobs) * entitled.weight / totals.weight - entitled.running)
        ) AS need
    FROM entitled
    CROSS JOIN totals
    WHERE entitled.room > 0
),
shares AS (
    SELECT tenant_id,
        step,
        room,
        need * jobs / nullif(sum(need) OVER (), 0) AS share,
        sum(need) OVER (ORDER BY step) * jobs / nullif(sum(need) OVER (), 0) AS reach
    FROM needs
),
quotas AS MATERIALIZED (
    SELECT tenants.tenant_id, tenants.step, tenants.epochs, tenants.claim_orders, tenants.ids,
        shares.share, shares.reach,
        least(
            shares.room,
            CASE
                WHEN $8::boolean THEN $7::integer
                WHEN $9::integer > 0 AND tenants.tenant_id - 1 = $1::bigint THEN $9::integer
                ELSE floor(shares.reach + $10::float8) - floor(shares.reach - shares.share + $10::float8)
            END
        )::integer AS quota
    FROM shares
    JOIN tenants ON tenants.step = shares.step
    ORDER BY tenants.step
),
picked AS MATERIALIZED (
    SELECT job.ctid, quotas.step
    FROM quotas
    CROSS JOIN LATERAL (
        SELECT urgent.ctid
        FROM generate_subscripts(quotas.epochs, 1) AS n
        CROSS JOIN LATERAL (
            SELECT job.ctid
            FROM jobs_active AS job
            WHERE job.epoch = quotas.epochs[n]
            AND job.queue_name = $2::text
            AND job.tenant_id = quotas.tenant_id
            AND job.status = 'pending'
                AND (job.claim_order, job.id) >= (quotas.claim_orders[n], quotas.ids[n])
                AND job.claim_order <= coalesce(
                    CASE WHEN NOT $8::boolean THEN quotas.claim_orders[n + 1] END,
                    9223372036854775807
                )
                AND NOT (job.expires_at IS NOT NULL AND job.expires_at <= (SELECT now FROM clock) AND job.started_at IS NULL)
            ORDER BY job.claim_order, job.id
            LIMIT quotas.quota
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS urgent
        LIMIT quotas.quota
    ) AS job
    WHERE quotas.quota > 0
    LIMIT $7::integer
),
last AS (
    SELECT quotas.tenant_id, quotas.reach, quotas.share,
        CASE WHEN $8::boolean THEN 0 ELSE quotas.quota - taken.jobs END AS carry
    FROM (
        SELECT step, count(*) AS jobs, sum(count(*)) OVER () AS total
        FROM picked
        GROUP BY step
        ORDER BY step DESC
        LIMIT 1
    ) AS taken
    JOIN quotas ON quotas.step = taken.step
    WHERE taken.total = $7::integer
        AND ($8::boolean OR (SELECT is_truncated FROM totals))
),
claimed AS (
    UPDATE jobs_active AS job
    SET status = 'running',
        epoch = (SELECT newest FROM running_epochs),
        attempt = (job.attempt + (NOT (job.max_attempts = 1))::integer),
        claims = job.claims + 1,
        locked_by = $11::text,
        locked_at = (SELECT now FROM clock),
        started_at = coalesce(job.started_at, (SELECT now FROM clock)),
        lease_expires = (SELECT now FROM clock) + $12::interval,
        fence_token = nextval('jobs_fence') << 16 | floor(random() * 65536)::bigint,
        priority = job.priority
    WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))
        AND job.locked_at IS NULL
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order, job.fence_token, job.max_attempts, job.claims, job.payload_version, job.losses, job.group_key,
        greatest(job.attempt, 1) AS attempt,
        job.payload::text AS payload,
        coalesce(
            (
                SELECT jsonb_object_agg(held.job_name, 'job-pause ' || pause.job_name)
                FROM pgjobs_job_pauses AS pause
                CROSS JOIN LATERAL unnest(pause.job_names) AS held (job_name)
            ) ->> job.job_name,
            (
                SELECT jsonb_object_agg(held.job_name, 'breaker ' || breakers.name)
                FROM breakers
                CROSS JOIN LATERAL unnest(breakers.job_names) AS held (job_name)
                WHERE breakers.state <> 'closed'
                    AND breakers.keyed_by IS NULL
            ) ->> CASE WHEN NOT job.is_probe THEN job.job_name END
        ) AS refused_by,
        CASE
            WHEN job.meta IS NOT NULL
            THEN job.meta || jsonb_build_object('enqueued_at', job.created_at, 'began_at', job.locked_at)
        END::text AS meta,
        greatest(
            0,
            (SELECT milliseconds FROM clock) - job.claim_order - job.priority * job.priority_worth
        ) AS waited_ms,
        (date_part('epoch', job.created_at) * 1000000)::bigint AS created_us,
        CASE WHEN job.expires_at > job.locked_at THEN date_part('epoch', job.expires_at) - date_part('epoch', job.locked_at) END AS expires_in
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority, claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims, claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key, claimed.refused_by, claimed.waited_ms, claimed.created_us, claimed.expires_in, seen.last_tenant, seen.carry, seen.reach,
    seen.mean_weight, seen.sole_tenant, seen.is_truncated, seen.capped
FROM claimed
FULL JOIN (
    SELECT coalesce(last.tenant_id, totals.last_tenant, $1::bigint) AS last_tenant,
        coalesce(last.carry, 0) AS carry,
        coalesce(
            CASE WHEN last.carry > 0 THEN last.reach - last.share ELSE last.reach END,
            (SELECT max(reach) FROM quotas),
            0
        ) AS reach,
        totals.mean_weight, totals.sole_tenant, totals.is_truncated, totals.capped
    FROM totals
    LEFT JOIN last ON true
) AS seen ON false;
END
$$;

CREATE FUNCTION pgjobs_plan_claim_jobs_by_name_b353302b(jsonb, text, text, interval)
RETURNS TABLE ("id" bigint, "job_name" text, "tenant_id" bigint, "queue_name" text, "priority" smallint, "claim_order" bigint, "fence_token" bigint, "attempt" integer, "max_attempts" integer, "claims" integer, "payload" text, "payload_version" smallint, "meta" text, "losses" smallint, "group_key" text, "refused_by" text, "waited_ms" bigint, "created_us" bigint, "expires_in" double precision)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH clock AS MATERIALIZED (
    SELECT now, (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
    FROM (SELECT clock_timestamp() AS now) AS read
),
quotas AS MATERIALIZED (
    SELECT pick.tenant_id, pick.names, pick.priority, least(pick.jobs, (SELECT room_under_cap(tenant_id) AS room FROM tenant_config WHERE tenant_id = pick.tenant_id AND max_concurrent_jobs IS NOT NULL)) AS jobs
    FROM unnest(ARRAY(SELECT jsonb_array_elements($1::jsonb))) AS given (pick)
    CROSS JOIN LATERAL jsonb_to_record(given.pick) AS pick (tenant_id bigint, names text[], jobs integer, priority integer)
),
picked AS MATERIALIZED (
    SELECT merged.ctid
    FROM quotas
    CROSS JOIN LATERAL unnest(ARRAY(
        SELECT urgent.ctid
        FROM tenants_with_jobs($2::text, quotas.tenant_id - 1, 1) AS front
        CROSS JOIN unnest(quotas.names) AS named (job_name)
        CROSS JOIN LATERAL (
            SELECT job.ctid, job.claim_order, job.id, job.priority
            FROM jobs_active AS job
            WHERE (job.status = 'pending') IS TRUE
            AND job.epoch = front.epoch
            AND job.queue_name = $2::text
            AND job.tenant_id = front.tenant_id
            AND job.claim_order >= front.claim_order
                AND job.job_name = named.job_name
                AND NOT (job.expires_at IS NOT NULL AND job.expires_at <= (SELECT now FROM clock) AND job.started_at IS NULL)
            ORDER BY job.claim_order, job.id
            LIMIT quotas.jobs
            FOR NO KEY UPDATE SKIP LOCKED
        ) AS urgent
        WHERE front.tenant_id = quotas.tenant_id
            AND (urgent.priority < quotas.priority) IS NOT TRUE
        ORDER BY urgent.claim_order, urgent.id
        LIMIT quotas.jobs
    )) AS merged (ctid)
),
claimed AS (
    UPDATE jobs_active AS job
    SET status = 'running',
        epoch = (SELECT last_value FROM jobs_running_epoch),
        attempt = (job.attempt + (NOT (job.max_attempts = 1))::integer),
        claims = job.claims + 1,
        locked_by = $3::text,
        locked_at = (SELECT now FROM clock),
        started_at = coalesce(job.started_at, (SELECT now FROM clock)),
        lease_expires = (SELECT now FROM clock) + $4::interval,
        fence_token = nextval('jobs_fence') << 16 | floor(random() * 65536)::bigint,
        priority = job.priority
    WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))
        AND job.locked_at IS NULL
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order, job.fence_token, job.max_attempts, job.claims, job.payload_version, job.losses, job.group_key,
        greatest(job.attempt, 1) AS attempt,
        job.payload::text AS payload,
        coalesce(
            (
                SELECT jsonb_object_agg(held.job_name, 'job-pause ' || pause.job_name)
                FROM pgjobs_job_pauses AS pause
                CROSS JOIN LATERAL unnest(pause.job_names) AS held (job_name)
            ) ->> job.job_name,
            (
                SELECT jsonb_object_agg(held.job_name, 'breaker ' || breakers.name)
                FROM breakers
                CROSS JOIN LATERAL unnest(breakers.job_names) AS held (job_name)
                WHERE breakers.state <> 'closed'
                    AND breakers.keyed_by IS NULL
            ) ->> CASE WHEN NOT job.is_probe THEN job.job_name END
        ) AS refused_by,
        CASE
            WHEN job.meta IS NOT NULL
            THEN job.meta || jsonb_build_object('enqueued_at', job.created_at, 'began_at', job.locked_at)
        END::text AS meta,
        greatest(
            0,
            (SELECT milliseconds FROM clock) - job.claim_order - job.priority * job.priority_worth
        ) AS waited_ms,
        (date_part('epoch', job.created_at) * 1000000)::bigint AS created_us,
        CASE WHEN job.expires_at > job.locked_at THEN date_part('epoch', job.expires_at) - date_part('epoch', job.locked_at) END AS expires_in
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority, claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims, claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key, claimed.refused_by, claimed.waited_ms, claimed.created_us, claimed.expires_in
FROM claimed;
END
$$;

CREATE FUNCTION pgjobs_plan_claim_jobs_of_tenant_f8132177(text, bigint, timestamptz, integer, text, interval)
RETURNS TABLE ("id" bigint, "job_name" text, "tenant_id" bigint, "queue_name" text, "priority" smallint, "claim_order" bigint, "fence_token" bigint, "attempt" integer, "max_attempts" integer, "claims" integer, "payload" text, "payload_version" smallint, "meta" text, "losses" smallint, "group_key" text, "refused_by" text, "waited_ms" bigint, "created_us" bigint, "expires_in" double precision, "served" bigint, "is_alone" boolean, "is_capped" boolean, "is_drained" boolean, "next_due" interval)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH fronts AS MATERIALIZED (
    SELECT epoch, tenant_id, claim_order, job_id,
        lead(claim_order, 1, 9223372036854775807) OVER (PARTITION BY tenant_id ORDER BY claim_order, job_id) AS last
    FROM tenants_with_jobs($1::text, $2::bigint - 1, 2)
),
served AS MATERIALIZED (
    SELECT CASE WHEN min(tenant_id) = max(tenant_id) THEN min(tenant_id) ELSE $2::bigint END AS tenant_id,
        min(tenant_id) IS NOT DISTINCT FROM max(tenant_id) AS is_alone
    FROM fronts
),
clock AS MATERIALIZED (
    SELECT now, (extract(epoch FROM now - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint AS milliseconds
    FROM (SELECT coalesce($3::timestamptz, clock_timestamp()) AS now) AS read
),
cap AS MATERIALIZED (
    SELECT room_under_cap(tenant_id) AS room FROM tenant_config WHERE tenant_id = (SELECT served.tenant_id FROM served) AND max_concurrent_jobs IS NOT NULL
),
picked AS MATERIALIZED (
    SELECT urgent.ctid
    FROM fronts
    CROSS JOIN LATERAL (
        SELECT job.ctid
        FROM jobs_active AS job
        WHERE job.epoch = fronts.epoch
        AND job.queue_name = $1::text
        AND job.tenant_id = fronts.tenant_id
        AND job.status = 'pending'
            AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            AND job.claim_order <= fronts.last
            AND NOT (job.expires_at IS NOT NULL AND job.expires_at <= (SELECT now FROM clock) AND job.started_at IS NULL)
        ORDER BY job.claim_order, job.id
        LIMIT $4::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS urgent
    WHERE fronts.tenant_id = (SELECT served.tenant_id FROM served)
    LIMIT least($4::integer, (SELECT room FROM cap))
),
remainder AS MATERIALIZED (
    SELECT taken.jobs < $4::integer AND NOT EXISTS (
        SELECT FROM fronts
        CROSS JOIN LATERAL (
            SELECT FROM jobs_active AS job
            WHERE job.epoch = fronts.epoch
            AND job.queue_name = $1::text
            AND job.tenant_id = fronts.tenant_id
            AND job.status = 'pending'
                AND (job.claim_order, job.id) >= (fronts.claim_order, fronts.job_id)
            ORDER BY job.claim_order, job.id
            LIMIT $4::integer
        ) AS pending
        OFFSET taken.jobs
    ) AS is_drained
    FROM (SELECT count(*) AS jobs FROM picked) AS taken
),
claimed AS (
    UPDATE jobs_active AS job
    SET status = 'running',
        epoch = (SELECT last_value FROM jobs_running_epoch),
        attempt = (job.attempt + (NOT (job.max_attempts = 1))::integer),
        claims = job.claims + 1,
        locked_by = $5::text,
        locked_at = (SELECT now FROM clock),
        started_at = coalesce(job.started_at, (SELECT now FROM clock)),
        lease_expires = (SELECT now FROM clock) + $6::interval,
        fence_token = nextval('jobs_fence') << 16 | floor(random() * 65536)::bigint,
        priority = job.priority
    WHERE job.ctid = ANY (ARRAY(SELECT ctid FROM picked))
        AND job.locked_at IS NULL
    RETURNING job.id, job.job_name, job.tenant_id, job.queue_name, job.priority, job.claim_order, job.fence_token, job.max_attempts, job.claims, job.payload_version, job.losses, job.group_key,
        greatest(job.attempt, 1) AS attempt,
        job.payload::text AS payload,
        coalesce(
            (
                SELECT jsonb_object_agg(held.job_name, 'job-pause ' || pause.job_name)
                FROM pgjobs_job_pauses AS pause
                CROSS JOIN LATERAL unnest(pause.job_names) AS held (job_name)
            ) ->> job.job_name,
            (
                SELECT jsonb_object_agg(held.job_name, 'breaker ' || breakers.name)
                FROM breakers
                CROSS JOIN LATERAL unnest(breakers.job_names) AS held (job_name)
                WHERE breakers.state <> 'closed'
                    AND breakers.keyed_by IS NULL
            ) ->> CASE WHEN NOT job.is_probe THEN job.job_name END
        ) AS refused_by,
        CASE
            WHEN job.meta IS NOT NULL
            THEN job.meta || jsonb_build_object('enqueued_at', job.created_at, 'began_at', job.locked_at)
        END::text AS meta,
        greatest(
            0,
            (SELECT milliseconds FROM clock) - job.claim_order - job.priority * job.priority_worth
        ) AS waited_ms,
        (date_part('epoch', job.created_at) * 1000000)::bigint AS created_us,
        CASE WHEN job.expires_at > job.locked_at THEN date_part('epoch', job.expires_at) - date_part('epoch', job.locked_at) END AS expires_in
)
SELECT claimed.id, claimed.job_name, claimed.tenant_id, claimed.queue_name, claimed.priority, claimed.claim_order, claimed.fence_token, claimed.attempt, claimed.max_attempts, claimed.claims, claimed.payload, claimed.payload_version, claimed.meta, claimed.losses, claimed.group_key, claimed.refused_by, claimed.waited_ms, claimed.created_us, claimed.expires_in, seen.served, seen.is_alone, seen.is_capped, seen.is_drained, seen.next_due
FROM claimed
FULL JOIN (
    SELECT served.tenant_id AS served,
        served.is_alone,
        EXISTS (SELECT FROM cap) AS is_capped,
        remainder.is_drained,
        CASE WHEN remainder.is_drained THEN (
            SELECT jobs_active.scheduled_at
            FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at >= (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor)
            ORDER BY jobs_active.scheduled_at
            LIMIT 1
        ) - clock_timestamp() END AS next_due
    FROM served, remainder
) AS seen ON false;
END
$$;

CREATE FUNCTION pgjobs_plan_list_fronts_9ba3bcec(integer, text[], bigint[], integer)
RETURNS TABLE ("queue" text, "tenant_id" bigint, "job_name" text, "claim_order" bigint, "priority" smallint, "weight" double precision, "room" bigint)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY SELECT DISTINCT ON (asked.queue, front.tenant_id, named.job_name)
    asked.queue,
    front.tenant_id,
    named.job_name,
    first.claim_order,
    first.priority,
    coalesce(config.weight, $1::integer) AS weight,
    config.room
FROM unnest($2::text[], $3::bigint[]) AS asked (queue, after_tenant)
CROSS JOIN LATERAL unnest(ARRAY(
    SELECT (tenant_id, epoch, claim_order) FROM tenants_with_jobs(asked.queue, asked.after_tenant, $4::integer)
)) AS front (tenant_id bigint, epoch bigint, claim_order bigint)
LEFT JOIN LATERAL (
    SELECT quota_weight * power(2.0::float8, priority_boost) AS weight,
        CASE WHEN max_concurrent_jobs IS NOT NULL THEN max_concurrent_jobs - (
            SELECT count(*) FROM jobs_active AS job WHERE job.status = 'running'
                AND job.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
                AND job.locked_at IS NOT NULL AND job.tenant_id = front.tenant_id
        ) END AS room
    FROM tenant_config
    WHERE tenant_config.tenant_id = front.tenant_id
    LIMIT 1
) AS config ON true
CROSS JOIN LATERAL unnest(ARRAY(
    WITH RECURSIVE names AS (
        (
            SELECT job.job_name
            FROM jobs_active AS job
            WHERE (job.status = 'pending') IS TRUE
            AND job.epoch = front.epoch
            AND job.queue_name = asked.queue
            AND job.tenant_id = front.tenant_id
            AND job.claim_order >= front.claim_order
            ORDER BY job.job_name DESC
            LIMIT 1
        )
        UNION ALL
        SELECT next.job_name
        FROM names
        CROSS JOIN LATERAL (
            SELECT job.job_name
            FROM jobs_active AS job
            WHERE (job.status = 'pending') IS TRUE
            AND job.epoch = front.epoch
            AND job.queue_name = asked.queue
            AND job.tenant_id = front.tenant_id
            AND job.claim_order >= front.claim_order
                AND job.job_name < names.job_name
            ORDER BY job.job_name DESC
            LIMIT 1
        ) AS next
    )
    SELECT names.job_name FROM names
)) AS named (job_name)
CROSS JOIN LATERAL (
    SELECT job.claim_order, job.priority
    FROM jobs_active AS job
    WHERE (job.status = 'pending') IS TRUE
    AND job.epoch = front.epoch
    AND job.queue_name = asked.queue
    AND job.tenant_id = front.tenant_id
    AND job.claim_order >= front.claim_order
        AND job.job_name = named.job_name
        AND NOT (job.expires_at IS NOT NULL AND job.expires_at <= statement_timestamp() AND job.started_at IS NULL)
    ORDER BY job.claim_order, job.id
    LIMIT 1
) AS first
ORDER BY asked.queue, front.tenant_id, named.job_name, first.claim_order;
END
$$;

CREATE FUNCTION pgjobs_plan_complete_jobs_fbbeab15(bigint[], bigint[], jsonb[], text[], text, bigint[], timestamptz)
RETURNS TABLE ("id" bigint, "status" job_status, "batch_id" bigint)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH finished AS (
    DELETE FROM jobs_active
    USING (
        SELECT unordered.id,
            unordered.fence_token,
            unordered.result,
            unordered.log
        FROM unnest(
            $1::bigint[],
            $2::bigint[],
            $3::jsonb[],
            $4::text[]
        ) AS unordered (id, fence_token, result, log)
        ORDER BY unordered.id
    ) AS given
    WHERE jobs_active.id = ANY (ARRAY[given.id])
    AND jobs_active.fence_token = given.fence_token
    AND jobs_active.locked_by = $5::text
    AND jobs_active.status = 'running'
        AND (
            NOT jobs_active.cancel_requested
            OR ((jobs_active.meta ? 'celery') OR (SELECT job_cursors.cursor -> '$receipt' FROM job_cursors WHERE job_cursors.job_id = jobs_active.id) IS NOT NULL)
            OR jobs_active.fence_token = ANY ($6::bigint[]) AND NOT ((jobs_active.meta ? 'former_key') IS TRUE OR (
                SELECT latest.job_id
                FROM (
                    SELECT kept.job_id, kept.taken_at
                    FROM job_keys AS kept
                    WHERE kept.tenant_id = jobs_active.tenant_id
                        AND kept.job_name = jobs_active.job_name
                        AND kept.idempotency_key = ANY (ARRAY[coalesce(jobs_active.meta ->> 'key_gate', ('key ' || jobs_active.tenant_id || '/'
                            || substr(encode(sha256(convert_to(jobs_active.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(jobs_active.meta ->> 'shared_key', jobs_active.idempotency_key, jobs_active.meta ->> 'former_key', jobs_active.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))), coalesce(jobs_active.meta ->> 'key_gate', ('key ' || jobs_active.tenant_id || '/'
                                || substr(encode(sha256(convert_to(jobs_active.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(jobs_active.meta ->> 'shared_key', jobs_active.idempotency_key, jobs_active.meta ->> 'former_key', jobs_active.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' all', coalesce(jobs_active.meta ->> 'key_gate', ('key ' || jobs_active.tenant_id || '/'
                                    || substr(encode(sha256(convert_to(jobs_active.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(jobs_active.meta ->> 'shared_key', jobs_active.idempotency_key, jobs_active.meta ->> 'former_key', jobs_active.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32))) || ' ' || jobs_active.id])
                        AND kept.expires_at > statement_timestamp()
                    ORDER BY kept.taken_at DESC, kept.job_id = jobs_active.id DESC, kept.job_id DESC
                    LIMIT 1
                ) AS latest
                WHERE latest.job_id <> jobs_active.id
                    AND CASE
                        WHEN jobs_active.meta ? 'former_key' THEN true
                        WHEN coalesce(starts_with(jobs_active.meta ->> 'key_gate', 'debounce '), false) AND jobs_active.generation = 0
                            THEN (latest.taken_at, latest.job_id) > (coalesce(jobs_active.started_at, jobs_active.created_at), jobs_active.id)
                                OR latest.job_id > jobs_active.id AND ((SELECT sent.job_id FROM pgjobs_messages AS sent WHERE sent.job_id = jobs_active.id LIMIT 1) IS NOT NULL)
                        ELSE (latest.taken_at, latest.job_id) > (jobs_active.created_at, jobs_active.id)
                    END
            ) IS NOT NULL)
        )
    RETURNING jobs_active.id, jobs_active.job_name, jobs_active.tenant_id, jobs_active.queue_name, jobs_active.priority, jobs_active.fence_token, jobs_active.attempt, jobs_active.max_attempts, jobs_active.claims, jobs_active.payload, jobs_active.payload_version, jobs_active.meta, jobs_active.group_key, jobs_active.idempotency_key, jobs_active.batch_id, jobs_active.created_at, jobs_active.scheduled_at, jobs_active.expires_at, jobs_active.started_at, jobs_active.generation, jobs_active.locked_by, jobs_active.locked_at,
        'completed' AS status,
        coalesce($7::timestamptz, clock_timestamp()) AS finished_at,
        NULL AS error_class,
        NULL AS error_message,
        NULL AS fingerprint,
        given.result,
        given.log,
        NULL AS end_reason,
        NULL AS cause_id,
        NULL AS cause_gate
)
INSERT INTO jobs_completed (
    id, job_name, tenant_id, queue_name, priority, fence_token, attempt, max_attempts, claims, payload, payload_version, meta, group_key, idempotency_key, batch_id, created_at, scheduled_at, expires_at, started_at, generation, locked_by, locked_at,
    status, completed_at, error_class, error_message, fingerprint, result, log,
    end_reason, cause_id, cause_gate
)
SELECT finished.id, finished.job_name, finished.tenant_id, finished.queue_name, finished.priority, finished.fence_token, finished.attempt, finished.max_attempts, finished.claims, finished.payload, finished.payload_version, finished.meta, finished.group_key, finished.idempotency_key, finished.batch_id, finished.created_at, finished.scheduled_at, finished.expires_at, finished.started_at, finished.generation, finished.locked_by, finished.locked_at,
    finished.status::job_status,
    finished.finished_at,
    finished.error_class,
    finished.error_message,
    finished.fingerprint,
    finished.result::jsonb,
    finished.log,
    finished.end_reason,
    finished.cause_id::bigint,
    finished.cause_gate
FROM finished
RETURNING id,
    status,
    CASE
        WHEN jobs_completed.status = 'completed' AND NOT (jobs_completed.batch_id IS NOT NULL) AND jobs_completed.group_key IS NULL THEN NULL
        WHEN true THEN pgjobs_after_end(jobs_completed)
        ELSE pgjobs_after_end(jsonb_populate_record(jobs_completed, '{"status": "completed"}'))
    END AS batch_id;
END
$$;
