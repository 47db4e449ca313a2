-- The gates that a job holds up until it leaves `jobs_active`.
--
-- For limits, its rows of job_seats are the record.
CREATE FUNCTION pgjobs_gates_of(job_id bigint, tenant_id bigint, batch_id bigint, group_key text)
RETURNS TABLE (gate text)
LANGUAGE sql STABLE AS $$
    SELECT 'job ' || job_id WHERE batch_id IS NOT NULL
    UNION ALL
    SELECT 'batch ' || batch_id WHERE batch_id <> job_id
    UNION ALL
    SELECT 'group ' || tenant_id || '/' || group_key WHERE group_key IS NOT NULL
$$;
