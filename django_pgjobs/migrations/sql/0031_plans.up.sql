-- 0031_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

CREATE FUNCTION pgjobs_plan_list_next_jobs_387c5928(integer, text[], bigint[], integer)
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
    coalesce(
        config.quota_weight * power(2.0::float8, config.priority_boost),
        $1::integer
    ) AS weight,
    config.room
FROM unnest($2::text[], $3::bigint[]) AS asked (queue, after_tenant)
CROSS JOIN LATERAL unnest(ARRAY(
    SELECT (tenant_id, epoch, claim_order) FROM tenants_with_jobs(asked.queue, asked.after_tenant, $4::integer)
)) AS front (tenant_id bigint, epoch bigint, claim_order bigint)
LEFT JOIN LATERAL (
    SELECT quota_weight,
        priority_boost,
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

CREATE FUNCTION pgjobs_plan_complete_jobs_38c1c6ff(bigint[], bigint[], jsonb[], text[], bigint[], text, boolean, timestamptz)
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
            unordered.log,
            unordered.successor_id
        FROM unnest(
            $1::bigint[],
            $2::bigint[],
            $3::jsonb[],
            $4::text[],
            $5::bigint[]
        ) AS unordered (id, fence_token, result, log, successor_id)
        ORDER BY unordered.id
    ) AS given
    WHERE jobs_active.id = ANY (ARRAY[given.id])
    AND jobs_active.fence_token = given.fence_token
    AND jobs_active.locked_by = $6::text
    AND jobs_active.status = 'running'
        AND ($7::boolean OR NOT jobs_active.cancel_requested AND CASE WHEN coalesce(jobs_active.meta ->> 'shared_key', jobs_active.idempotency_key, jobs_active.meta ->> 'former_key', jobs_active.meta ->> 'expired_key') IS NOT NULL AND NOT coalesce(starts_with(jobs_active.meta ->> 'key_gate', 'debounce '), false) THEN (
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
    RETURNING jobs_active.id, jobs_active.job_name, jobs_active.tenant_id, jobs_active.queue_name, jobs_active.priority, jobs_active.fence_token, jobs_active.attempt, jobs_active.max_attempts, jobs_active.claims, jobs_active.payload, jobs_active.payload_version, jobs_active.meta, jobs_active.group_key, jobs_active.idempotency_key, jobs_active.batch_id, jobs_active.created_at, jobs_active.scheduled_at, jobs_active.expires_at, jobs_active.started_at, jobs_active.generation, jobs_active.locked_by, jobs_active.locked_at,
        'completed' AS status,
        coalesce($8::timestamptz, clock_timestamp()) AS finished_at,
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
