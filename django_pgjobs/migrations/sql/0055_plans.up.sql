-- 0055_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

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
                        (coalesce(coalesce(jobs_active.meta ->> 'shared_key', jobs_active.idempotency_key, jobs_active.meta ->> 'former_key', jobs_active.meta ->> 'expired_key'), jobs_active.meta ->> 'key_gate') IS NOT NULL)
                        AND NOT EXISTS (
                            SELECT FROM job_dependencies AS own WHERE own.job_id = jobs_active.id AND own.parent_id = split_part(jobs_active.held_by, ' ', 2)::bigint
                        )
                        AND EXISTS (
                            SELECT FROM job_dependencies AS hook
                            WHERE hook.job_id = split_part(jobs_active.held_by, ' ', 2)::bigint AND hook.wants = 'failure' AND (NOT hook.is_batch AND hook.status IS NOT NULL)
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

CREATE OR REPLACE FUNCTION pgjobs_after_end(job jobs_completed) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    hook_id bigint;
BEGIN
    IF job.status <> 'completed' THEN
        hook_id := enqueue_hook(
            job.id, job.status, job.job_name, job.tenant_id, job.payload, job.payload_version, job.meta
        );
        IF hook_id IS NOT NULL AND job.status = 'cancelled' AND job.end_reason <> 'expired' AND (coalesce(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), job.meta ->> 'key_gate') IS NOT NULL) THEN
            INSERT INTO job_places (gate, job_id) VALUES (('hook ' || coalesce(job.meta ->> 'key_gate', ('key ' || job.tenant_id || '/'
                || substr(encode(sha256(convert_to(job.job_name, 'UTF8') || decode('00', 'hex') || convert_to(coalesce(job.meta ->> 'shared_key', job.idempotency_key, job.meta ->> 'former_key', job.meta ->> 'expired_key'), 'UTF8')), 'hex'), 1, 32)))), hook_id);
        END IF;
    END IF;
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT gate FROM pgjobs_gates_of(job.id, job.tenant_id, job.batch_id, job.group_key);
    RETURN job.batch_id;
END
$$;

CREATE FUNCTION pgjobs_plan_complete_jobs_7fd06345(bigint[], bigint[], jsonb[], text[], jsonb[], bigint[], text, boolean, timestamptz)
RETURNS TABLE ("id" bigint, "status" job_status, "batch_id" bigint)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET enable_bitmapscan = off AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH finished AS (
    DELETE FROM jobs_active
    USING (
        SELECT unordered.id,
            unordered.fence_token,
            unordered.result,
            unordered.log,
            unordered.cleaned,
            unordered.successor_id
        FROM unnest(
            $1::bigint[],
            $2::bigint[],
            $3::jsonb[],
            $4::text[],
            $5::jsonb[],
            $6::bigint[]
        ) AS unordered (id, fence_token, result, log, cleaned, successor_id)
        ORDER BY unordered.id
    ) AS given
    WHERE jobs_active.id = ANY (ARRAY[given.id])
    AND jobs_active.fence_token = given.fence_token
    AND jobs_active.locked_by = $7::text
    AND jobs_active.status = 'running'
        AND ($8::boolean OR NOT jobs_active.cancel_requested AND CASE WHEN coalesce(jobs_active.meta ->> 'shared_key', jobs_active.idempotency_key, jobs_active.meta ->> 'former_key', jobs_active.meta ->> 'expired_key') IS NOT NULL AND NOT coalesce(starts_with(jobs_active.meta ->> 'key_gate', 'debounce '), false) THEN (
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
        ) END IS NULL)
    RETURNING jobs_active.id, jobs_active.job_name, jobs_active.tenant_id, jobs_active.queue_name, jobs_active.priority, jobs_active.fence_token, jobs_active.attempt, jobs_active.max_attempts, jobs_active.claims, jobs_active.payload_version, jobs_active.group_key, jobs_active.idempotency_key, jobs_active.batch_id, jobs_active.created_at, jobs_active.scheduled_at, jobs_active.expires_at, jobs_active.started_at, jobs_active.generation, jobs_active.locked_by, jobs_active.locked_at,
    CASE
        WHEN given.cleaned -> 'meta' IS NULL THEN jobs_active.meta
        WHEN coalesce(starts_with(jobs_active.meta ->> 'key_gate', 'debounce '), false) AND EXISTS (
            SELECT FROM job_places AS own
            JOIN job_places AS earlier ON earlier.gate = own.gate AND earlier.place < own.place
            WHERE own.gate = jobs_active.meta ->> 'key_gate'
                AND own.job_id = jobs_active.id
                AND (
                    SELECT other.started_at IS NULL
                        OR other.started_at = other.locked_at
                            AND other.locked_at > statement_timestamp() - interval '1 minute'
                            AND NOT (other.locked_by = jobs_active.locked_by AND other.locked_at <= jobs_active.locked_at) IS TRUE
                    FROM jobs_active AS other
                    WHERE other.id = earlier.job_id
                )
        ) THEN jobs_active.meta
        ELSE jobs_active.meta || (given.cleaned -> 'meta')
    END AS meta,
    CASE
        WHEN given.cleaned -> 'payload' IS NULL THEN jobs_active.payload
        WHEN coalesce(starts_with(jobs_active.meta ->> 'key_gate', 'debounce '), false) AND EXISTS (
            SELECT FROM job_places AS own
            JOIN job_places AS earlier ON earlier.gate = own.gate AND earlier.place < own.place
            WHERE own.gate = jobs_active.meta ->> 'key_gate'
                AND own.job_id = jobs_active.id
                AND (
                    SELECT other.started_at IS NULL
                        OR other.started_at = other.locked_at
                            AND other.locked_at > statement_timestamp() - interval '1 minute'
                            AND NOT (other.locked_by = jobs_active.locked_by AND other.locked_at <= jobs_active.locked_at) IS TRUE
                    FROM jobs_active AS other
                    WHERE other.id = earlier.job_id
                )
        ) THEN jobs_active.payload
        ELSE jobs_active.payload || ((given.cleaned -> 'payload') - ARRAY(
            SELECT argument.key FROM jsonb_each(jobs_active.payload) AS argument WHERE argument.value -> '$encrypted' IS NOT NULL
        ))
    END AS payload,
        'completed' AS status,
        coalesce($9::timestamptz, clock_timestamp()) AS finished_at,
        NULL AS error_class,
        NULL AS error_message,
        CASE WHEN given.successor_id IS NOT NULL THEN 'unneeded' END AS fingerprint,
        given.result,
        given.log,
        CASE WHEN given.successor_id IS NOT NULL THEN 'superseded' END AS end_reason,
        given.successor_id AS cause_id,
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

CREATE FUNCTION pgjobs_plan_find_maintenance_work_41553787()
RETURNS TABLE ("service" text, "has_work" boolean, "mark" text)
LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
RETURN QUERY WITH pending AS MATERIALIZED (
    SELECT array_agg(queue_name) AS queues FROM (WITH RECURSIVE live AS (SELECT last_value AS epoch, '' AS queue_name
    FROM jobs_epoch_low
    UNION ALL
    SELECT next.epoch, next.queue_name
    FROM live
    CROSS JOIN LATERAL (
        SELECT job.epoch, job.queue_name
        FROM jobs_active AS job
        WHERE (job.epoch, job.queue_name) > (live.epoch, live.queue_name)
            AND job.status = 'pending'
        ORDER BY job.epoch, job.queue_name
        LIMIT 1
    ) AS next), kept AS (SELECT 0::bigint AS epoch, '' AS queue_name
    UNION ALL
    SELECT next.epoch, next.queue_name
    FROM kept
    CROSS JOIN LATERAL (
        SELECT floor.epoch, floor.queue_name
        FROM claim_floors AS floor
        WHERE floor.generation = (SELECT last_value FROM jobs_floors)
            AND true
            AND (floor.epoch, floor.queue_name) > (kept.epoch, kept.queue_name)
        ORDER BY floor.epoch, floor.queue_name
        LIMIT 1
    ) AS next)
    SELECT queue_name FROM (TABLE live UNION ALL TABLE kept) AS found WHERE queue_name <> '' LIMIT NULL) AS listed WHERE NOT EXISTS (SELECT FROM queue_config WHERE queue_config.queue_name = listed.queue_name AND queue_config.paused)
),
facts AS MATERIALIZED (
    SELECT (SELECT last_value FROM jobs_fence) AS claims,
        (SELECT last_value FROM jobs_epoch) AS epoch,
        (SELECT last_value FROM jobs_running_epoch) AS running_epoch,
        EXISTS (SELECT FROM pgjobs_steps WHERE is_watched) AS is_workflow_waiting,
        EXISTS (SELECT FROM queue_config WHERE queue_config.paused_until <= statement_timestamp()) AS is_queue_resuming,
        CASE WHEN current_setting('track_counts')::boolean THEN (
            SELECT sum(pg_stat_get_tuples_inserted(id) + pg_stat_get_tuples_updated(id) + pg_stat_get_tuples_deleted(id))::text
            FROM unnest(ARRAY['jobs_active'::regclass, 'job_batches'::regclass]) AS id
        ) ELSE clock_timestamp()::text END AS writes
)
SELECT work.service, work.has_work IS TRUE AS has_work, work.mark
FROM pending, facts, LATERAL (VALUES
    ('reaper', (SELECT true FROM jobs_active WHERE jobs_active.status = 'running'
        AND jobs_active.epoch >= (SELECT jobs_running_epoch_low.last_value FROM jobs_running_epoch_low)
        AND jobs_active.locked_at IS NOT NULL ORDER BY epoch LIMIT 1), NULL),
    ('pauses', facts.is_queue_resuming
        OR EXISTS (SELECT FROM pgjobs_job_pauses AS pause WHERE pause.paused_until <= statement_timestamp())
        OR EXISTS (SELECT FROM tenant_config WHERE tenant_config.paused_until <= statement_timestamp())
        OR EXISTS (SELECT held.gate
        FROM (WITH RECURSIVE lines AS (
            SELECT 'job-pause ' COLLATE "C" AS gate
            UNION ALL
            SELECT next.held_by FROM lines CROSS JOIN LATERAL (SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > lines.gate AND jobs_active.held_by < (rtrim('job-pause ') || '!') ORDER BY jobs_active.held_by LIMIT 1) AS next
        )
        SELECT lines.gate FROM lines WHERE lines.gate <> 'job-pause ') AS held
        WHERE held.gate <> ALL (ARRAY(SELECT 'job-pause ' || pause.job_name FROM pgjobs_job_pauses AS pause))), NULL),
    ('stager', facts.is_queue_resuming
        OR (
            SELECT jobs_active.scheduled_at
            FROM jobs_active
            WHERE jobs_active.status IN ('scheduled', 'failed', 'retryable')
                AND jobs_active.scheduled_at >= (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor)
            ORDER BY jobs_active.scheduled_at
            LIMIT 1
        ) <= statement_timestamp()
        OR EXISTS (SELECT FROM job_workers WHERE job_workers.idle_queues && pending.queues),
        pending.queues::text || (SELECT concat(max(idle_since), sum(cardinality(job_workers.queues))) FROM job_workers)),
    ('resumer', EXISTS (SELECT FROM pgjobs_messages WHERE is_new), NULL),
    ('waits', false, CASE WHEN facts.is_workflow_waiting THEN facts.writes END),
    ('breakers', ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'breaker ' AND jobs_active.held_by < (rtrim('breaker ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR EXISTS (
        SELECT FROM breakers
        WHERE breakers.state <> 'closed' OR (SELECT failures FROM (
            SELECT coalesce(sum(outcome_counts.successes), 0)::integer AS successes,
                coalesce(sum(outcome_counts.failures), 0)::integer AS failures
            FROM outcome_counts
            WHERE outcome_counts.subject = 'breaker ' || breakers.name
                AND outcome_counts.counted_at > greatest(breakers.changed_at, CASE breakers.state WHEN 'closed' THEN clock_timestamp() - breakers.period END)
        ) AS counted) > 0
    ), (SELECT string_agg(xmin::text, ' ') FROM breakers WHERE keyed_by IS NULL)),
    ('gate changes', EXISTS (SELECT FROM pgjobs_gate_changes) OR EXISTS (SELECT FROM job_seats WHERE (SELECT jobs_active.fence_token FROM jobs_active WHERE jobs_active.id = job_seats.job_id) IS DISTINCT FROM job_seats.fence_token),
        concat(CASE WHEN facts.is_workflow_waiting OR (SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > '' ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL THEN facts.claims END,
            (SELECT array_agg(limits) FROM limits))),
    ('gates', ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'limit ' AND jobs_active.held_by < (rtrim('limit ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'group ' AND jobs_active.held_by < (rtrim('group ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'key ' AND jobs_active.held_by < (rtrim('key ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL)
        OR (SELECT min(expires_at) FROM limit_uses) < statement_timestamp(),
        CASE WHEN ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'job ' AND jobs_active.held_by < (rtrim('job ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) OR ((SELECT jobs_active.held_by FROM jobs_active WHERE jobs_active.held_by > 'batch ' AND jobs_active.held_by < (rtrim('batch ') || '!') ORDER BY jobs_active.held_by LIMIT 1) IS NOT NULL) THEN facts.claims::text || facts.writes END),
    ('scheduler', EXISTS (SELECT FROM cron_schedules WHERE cron_schedules.enabled AND cron_schedules.removed_at IS NULL AND (
        cron_schedules.next_run_at IS NULL
        OR cron_schedules.next_run_at <= statement_timestamp()
        OR (cron_schedules.queued_slot_at IS NOT NULL AND NOT ((SELECT probed.id FROM jobs_active AS probed WHERE probed.id = cron_schedules.last_job_id) IS NOT NULL))
    )), NULL),
    ('children', EXISTS (SELECT FROM job_keys WHERE (job_keys.tenant_id = 0 AND job_keys.job_name = 'pgjobs: sweep' AND job_keys.taken_at <= statement_timestamp())), NULL),
    ('bulk actions', EXISTS (SELECT FROM bulk_acts WHERE ended_at IS NULL), NULL),
    ('quotas', EXISTS (SELECT FROM enqueue_quotas WHERE max_pending_jobs IS NOT NULL)
        OR (SELECT min(counted_at) FROM enqueue_counts) IS NOT NULL, NULL),
    ('backlogs', EXISTS (SELECT FROM enqueue_quotas WHERE max_backlog IS NOT NULL), NULL),
    ('epochs', (SELECT jobs_active.epoch FROM jobs_active WHERE jobs_active.epoch > facts.epoch AND status = 'pending' ORDER BY jobs_active.epoch LIMIT 1) IS NOT NULL
        OR (SELECT jobs_active.epoch FROM jobs_active WHERE jobs_active.epoch > facts.running_epoch AND locked_at IS NOT NULL ORDER BY jobs_active.epoch LIMIT 1) IS NOT NULL,
        concat_ws(' ', CASE WHEN EXISTS (SELECT FROM kept_epochs) THEN facts.claims ELSE facts.claims / 500 END,
            (SELECT timestamptz '1970-01-01 00:00:00+00' + jobs_waiting_floor.last_value * interval '1 microsecond' FROM jobs_waiting_floor), facts.epoch, facts.running_epoch))
) AS work (service, has_work, mark);
END
$$;
