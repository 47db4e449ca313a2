-- keep_debounced: record the latest job that has started for the key of each of some jobs: see successor_of.
--
-- ids     bigint[]  debounced jobs that are about to start
-- period  interval  how long to keep the record
--
-- Returns nothing.
-- Locks   job_keys rows, in the order of their keys, until commit. Only workers write these.
-- Index   jobs_active_pkey, job_places_pkey, job_keys_pkey
WITH starting AS MATERIALIZED (
    SELECT own.tenant_id, own.job_name, own.meta ->> 'key_gate' AS gate, own.id, own.created_at, own.generation, own.meta
    FROM jobs_active AS own
    WHERE own.id = ANY (%(ids)s::bigint[])
        AND @is_debounced(own)
),
last_in_line AS (
    SELECT DISTINCT ON (line.gate) job.tenant_id, job.job_name, line.gate, job.id, job.started_at, job.meta
    FROM job_places AS line
    CROSS JOIN LATERAL (
        SELECT one.id, one.tenant_id, one.job_name, one.started_at, one.meta FROM jobs_active AS one WHERE one.id = line.job_id LIMIT 1
    ) AS job
    WHERE line.gate = ANY (ARRAY(SELECT starting.gate FROM starting))
        AND job.started_at IS NOT NULL
    ORDER BY line.gate, line.place DESC
)
INSERT INTO job_keys (@key_columns())
SELECT DISTINCT ON (known.gate) job.tenant_id, known.name, known.gate, job.id, job.taken_at, statement_timestamp() + %(period)s::interval
FROM (
    SELECT tenant_id, job_name, gate, id, started_at AS taken_at, meta FROM last_in_line
    UNION ALL
    -- A redriven job has no position, and supersedes only what is older than its enqueue.
    SELECT tenant_id, job_name, gate, id, created_at, meta FROM starting WHERE generation > 0
) AS job
CROSS JOIN jsonb_each_text(coalesce(job.meta -> 'former_gates', '{}') || jsonb_build_object(job.job_name, job.gate)) AS known (name, gate)
ORDER BY known.gate, job.taken_at DESC, job.id DESC
ON CONFLICT (tenant_id, job_name, idempotency_key) DO UPDATE
SET job_id = excluded.job_id,
    taken_at = excluded.taken_at,
    expires_at = excluded.expires_at
