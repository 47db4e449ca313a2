-- find_by_key: find the job that a key stands for.
--
-- tenant_id        bigint
-- job_name         text
-- idempotency_key  text
-- key_gate         text    see pgjobs_jobs_with_key
--
-- That is its holder, or else the newest job that shares it, or else the job of its unique_for period.
--
-- Returns `id`, which is null if there is none.
-- Index   jobs_active_idempotency, jobs_active_pkey
SELECT coalesce(
    @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.key),
    (
        SELECT max(twin.id)
        FROM pgjobs_jobs_with_key(wanted.tenant_id, wanted.job_name, wanted.key, %(key_gate)s::text) AS twin
        WHERE @is_unfinished(twin.id)
    ),
    (SELECT period.job_id FROM @key_period(wanted.tenant_id, wanted.job_name, wanted.key) AS period)
) AS id
FROM (VALUES (%(tenant_id)s::bigint, %(job_name)s::text, %(idempotency_key)s::text)) AS wanted (tenant_id, job_name, key)
