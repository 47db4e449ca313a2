-- read_heads: read the first blocked job at each of the given gates.
--
-- gates  text[]
--
-- Returns `gate`, `tenant_id`, `job_name`, `payload` (JSON text) and `payload_version` of each.
-- Index   jobs_active_lines
SELECT named.gate,
    job.tenant_id,
    job.job_name,
    job.payload::text AS payload,
    job.payload_version
FROM unnest(%(gates)s::text[]) AS named (gate)
CROSS JOIN LATERAL (
    SELECT jobs_active.tenant_id,
        jobs_active.job_name,
        jobs_active.payload,
        jobs_active.payload_version
    FROM jobs_active
    WHERE jobs_active.held_by = named.gate
    ORDER BY jobs_active.tenant_id, jobs_active.claim_order, jobs_active.id
    LIMIT 1
) AS job
