-- 0015_enqueue_functions: cached plans for single enqueues, and keys for pgjobs_enqueue.
--
-- Locks: no table.

-- The statements enqueue_job, assign_positions and wake_workers, written out; a test compares them. The
-- server keeps a function's plans for the session, also behind a pooler. The settings last for the call. They
-- keep a plan that was made for an empty table from scanning a full one.
CREATE FUNCTION pgjobs_insert_job(
    _now timestamptz, _count integer, _job_name text, _queue text, _tenant_id bigint, _payload jsonb,
    _payload_version smallint, _max_attempts integer, _meta jsonb, _priority smallint,
    _scheduled_at timestamptz, _delay interval, _expires_at timestamptz, _expires_in interval,
    _idempotency_key text, _key_gate text, _group_key text, OUT _id bigint, OUT _notified bigint
)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    INSERT INTO jobs_active (epoch, tenant_id, created_at, scheduled_at, expires_at, status, max_attempts, priority, priority_worth,
    payload_version, job_name, queue_name, idempotency_key, group_key, payload, meta)
    SELECT (SELECT jobs_epoch.last_value FROM jobs_epoch),
        _tenant_id,
        _now,
        due.scheduled_at,
        coalesce(_expires_at, due.scheduled_at + _expires_in),
        CASE WHEN due.scheduled_at > _now THEN 'scheduled' ELSE 'pending' END::job_status,
        _max_attempts,
        _priority,
        coalesce(
            (SELECT extract(epoch FROM queue_config.priority_aging) * 1000 FROM queue_config WHERE queue_config.queue_name = _queue),
            70368744177664
        )::bigint,
        _payload_version,
        _job_name,
        _queue,
        _idempotency_key,
        _group_key,
        _payload,
        _meta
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

-- A job without options. It omits priority_worth, which has no effect at priority 0.
CREATE FUNCTION pgjobs_insert_plain_job(
    _now timestamptz, _job_name text, _queue text, _tenant_id bigint, _payload jsonb,
    _payload_version smallint, _max_attempts integer, _meta jsonb, OUT _id bigint
)
LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO jobs_active (epoch, created_at, scheduled_at, status,
        job_name, queue_name, tenant_id, payload, payload_version, max_attempts, meta)
    VALUES ((SELECT last_value FROM jobs_epoch), _now, _now, 'pending',
        _job_name, _queue, _tenant_id, _payload, _payload_version, _max_attempts, _meta)
    RETURNING id INTO _id;
END
$$;

-- The key that unique_by or group_by derives from the named arguments, as named_key does in Python.
CREATE FUNCTION pgjobs_key(arguments jsonb, VARIADIC names text[]) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    name text;
    value jsonb;
    key text;
    prefix text;
BEGIN
    IF jsonb_typeof(arguments) IS DISTINCT FROM 'object' OR (names <> '{}' AND '' <> ALL (names)) IS NOT TRUE THEN
        RAISE invalid_parameter_value USING MESSAGE = 'pgjobs_key takes an object of arguments, and one or more names.';
    END IF;
    FOREACH name IN ARRAY names LOOP
        value := coalesce(to_jsonb((arguments -> name ->> '$uuid')::uuid), arguments -> name, 'null');
        IF jsonb_typeof(value) NOT IN ('string', 'boolean', 'null') AND value::text !~ '^-?[0-9]+$' THEN
            RAISE invalid_parameter_value USING MESSAGE = format(
                'pgjobs_key needs text, an integer, a UUID, a boolean or null as the argument %L.', name
            );
        END IF;
        -- An id is the same as text and as a number.
        key := concat_ws(',', key, coalesce(substring(value #>> '{}' FROM '^(0|[1-9][0-9]{0,18})$'), value::text));
    END LOOP;
    -- The length limit applies to the values, and then to the whole key.
    FOREACH prefix IN ARRAY ARRAY['', array_to_string(names, ',') || '='] LOOP
        key := prefix || key;
        IF length(convert_to(key, 'UTF8')) > 200 THEN
            key := encode(sha256(convert_to(key, 'UTF8')), 'hex');
        END IF;
    END LOOP;
    RETURN key;
END
$$;
