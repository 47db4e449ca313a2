-- find_unfinished: the unfinished jobs that hold some idempotency keys.
--
-- tenant_ids        bigint[]
-- job_names         text[]
-- idempotency_keys  text[]    of the same length
--
-- Returns `position` (from 1) and `id`; nothing for a key that no unfinished job holds.
-- Index   jobs_active_idempotency
SELECT wanted.position,
    unfinished.id
FROM unnest(
    %(tenant_ids)s::bigint[],
    %(job_names)s::text[],
    %(idempotency_keys)s::text[]
) WITH ORDINALITY AS wanted (tenant_id, job_name, idempotency_key, position)
CROSS JOIN LATERAL @unfinished_holder(wanted.tenant_id, wanted.job_name, wanted.idempotency_key) AS unfinished
