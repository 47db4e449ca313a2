-- match_keys: find out which of some keys belong to jobs that are running, or have just finished.
--
-- ids               bigint[]  the jobs
-- tenant_ids        bigint[]
-- idempotency_keys  text[]    of the same length, as the one that follows
-- key_gates         text[]    see pgjobs_jobs_with_key
--
-- Returns `position` (from 1) and `id`.
-- Index   jobs_active_pkey, jobs_completed_pkey
WITH own AS MATERIALIZED (
    SELECT job.id, job.tenant_id, job.idempotency_key, job.meta ->> 'key_gate' AS key_gate
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    CROSS JOIN LATERAL (
        SELECT id, tenant_id, idempotency_key, meta FROM jobs_active WHERE jobs_active.id = given.id
        UNION ALL
        SELECT id, tenant_id, idempotency_key, meta FROM jobs_completed
        WHERE jobs_completed.id = given.id
            AND jobs_completed.completed_at >= transaction_timestamp() - interval '1 day'
        LIMIT 1
    ) AS job
)
SELECT wanted.position,
    own.id
FROM unnest(%(tenant_ids)s::bigint[], %(idempotency_keys)s::text[], %(key_gates)s::text[])
    WITH ORDINALITY AS wanted (tenant_id, idempotency_key, key_gate, position)
JOIN own ON own.tenant_id = wanted.tenant_id
    AND (own.idempotency_key = wanted.idempotency_key OR own.key_gate = wanted.key_gate)
