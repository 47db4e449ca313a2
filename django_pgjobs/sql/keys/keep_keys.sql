-- keep_keys: record which jobs hold some keys, and until when.
--
-- tenant_ids        bigint[]
-- job_names         text[]      of the same length, as all that follow
-- idempotency_keys  text[]      no key of a tenant and name twice
-- key_gates         text[]      to store in place of the keys; null to store the keys
-- job_ids           bigint[]
-- periods           interval[]  from now
--
-- Returns nothing.
-- Locks   the rows of job_keys, in the order of their keys, until commit.
-- Index   job_keys_pkey
INSERT INTO job_keys (@key_columns())
SELECT given.tenant_id,
    given.job_name,
    coalesce(given.key_gate, given.idempotency_key),
    given.job_id,
    statement_timestamp(),
    statement_timestamp() + given.period
FROM unnest(
    %(tenant_ids)s::bigint[],
    %(job_names)s::text[],
    %(idempotency_keys)s::text[],
    %(key_gates)s::text[],
    %(job_ids)s::bigint[],
    %(periods)s::interval[]
) AS given (tenant_id, job_name, idempotency_key, key_gate, job_id, period)
-- Not by gate: that is a hash, which sorts differently from the keys that the caller already holds.
ORDER BY @key_lock_order(given)
ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE
SET job_id = excluded.job_id,
    taken_at = excluded.taken_at,
    expires_at = excluded.expires_at
