-- find_expired: find the expired jobs that still have some keys in the unique index.
--
-- tenant_ids        bigint[]
-- job_names         text[]     of the same length, as all that follow
-- idempotency_keys  text[]
--
-- Returns `id` of each.
-- Index   jobs_active_idempotency
SELECT entry.id
FROM unnest(%(tenant_ids)s::bigint[], %(job_names)s::text[], %(idempotency_keys)s::text[]) AS wanted (tenant_id, job_name, key)
CROSS JOIN LATERAL @index_entry(wanted.tenant_id, wanted.job_name, wanted.key) AS entry
WHERE entry.is_expired
