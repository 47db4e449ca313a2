-- find_unfinished: find the jobs that have some keys in the unique index.
--
-- tenant_ids        bigint[]
-- job_names         text[]
-- idempotency_keys  text[]    of the same length
-- unless_gate       text      find nothing if a job may share the key with this gate, or if the holder is the
--                             child of a workflow (see record_needs); null for neither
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
CROSS JOIN LATERAL @indexed_holder(wanted.tenant_id, wanted.job_name, wanted.idempotency_key) AS unfinished
WHERE NOT EXISTS (SELECT FROM job_places WHERE job_places.gate = %(unless_gate)s::text)
    AND (%(unless_gate)s::text IS NULL OR unfinished.meta -> 'workflows' IS NULL)
