-- The jobs that may have a key.
--
-- At most one holds it, in the unique index. Debounced jobs and jobs that wait for others can share a key, so they have
-- a row of job_places under the key's gate. Format 2 wrote such jobs to job_keys. The planner inlines it.
-- Without `+ 0`, a plan for a nearly empty table walks the primary key, to get the ids in order for the UNION.
CREATE FUNCTION pgjobs_jobs_with_key(tenant bigint, name text, key text, key_gate text)
RETURNS TABLE (id bigint)
LANGUAGE sql STABLE AS $$
    SELECT id + 0 FROM jobs_active WHERE tenant_id = tenant AND job_name = name AND idempotency_key = key
    UNION
    SELECT job_id FROM job_places WHERE gate = key_gate
    UNION
    SELECT job_id FROM job_keys WHERE tenant_id = tenant AND job_name = name AND idempotency_key = key
$$;
