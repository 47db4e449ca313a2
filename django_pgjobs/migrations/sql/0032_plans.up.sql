-- 0032_plans: the functions that have changed. Written by `make plans`; see tools/plans.py.
--
-- Locks: no table.

CREATE FUNCTION pgjobs_plan_complete_jobs_0dde12a4(bigint[], bigint[], jsonb[], text[], bigint[], text, boolean, timestamptz)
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
