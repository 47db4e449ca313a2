-- keep_debounced: record the latest job that has started for the key of each of some jobs: see successor_of.
--
-- ids     bigint[]  debounced jobs that are about to start
-- period  interval  how long to keep the record
--
-- Returns nothing.
-- Locks   job_keys rows, in the order of their keys, until commit. Only workers write these.
-- Index   jobs_active_pkey, job_places_pkey, job_keys_pkey
INSERT INTO job_keys (@key_columns())
SELECT DISTINCT ON (line.gate) job.tenant_id, job.job_name, line.gate, job.id, job.started_at, job.started_at + %(period)s::interval
FROM job_places AS line
CROSS JOIN LATERAL (
    SELECT one.id, one.tenant_id, one.job_name, one.started_at FROM jobs_active AS one WHERE one.id = line.job_id LIMIT 1
) AS job
WHERE line.gate = ANY (
        ARRAY(SELECT own.meta ->> 'key_gate' FROM jobs_active AS own WHERE own.id = ANY (%(ids)s::bigint[]) AND @is_debounced(own))
    )
    AND job.started_at IS NOT NULL
ORDER BY line.gate, line.place DESC
ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE
SET job_id = excluded.job_id,
    taken_at = excluded.taken_at,
    expires_at = excluded.expires_at
