-- find_taken_keys: find the keys that jobs can't have under a new name, because another job holds them.
--
-- tenants   bigint[]
-- keys      text[]    one for each tenant; null for none
-- job_name  text
--
-- Returns `tenant_id` and `key` of each.
-- Index   jobs_active_idempotency
SELECT wanted.tenant_id,
    wanted.key
FROM unnest(%(tenants)s::bigint[], %(keys)s::text[]) AS wanted (tenant_id, key)
WHERE wanted.key IS NOT NULL
    AND @key_holder(wanted.tenant_id, %(job_name)s::text, wanted.key) IS NOT NULL
