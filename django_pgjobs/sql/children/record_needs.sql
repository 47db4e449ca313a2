-- record_needs: record the enqueues that have resolved to children of workflows: see cancelled_with.
--
-- ids     bigint[]  the existing jobs; those that are no children are ignored
-- metas   jsonb[]   of the same length: what each enqueue would have written
-- period  interval  how long to keep the record, if the job finishes before
--
-- The job's row is left alone, because a running job could not finish while the caller has locked it.
--
-- Returns nothing.
-- Locks   only the new rows, whose keys are random so that no enqueue waits for another.
-- Index   jobs_active_pkey, job_keys_pkey
INSERT INTO job_keys (@key_columns())
SELECT need.tenant_id, need.name, need.origin || gen_random_uuid(), need.id,
    statement_timestamp(), statement_timestamp() + %(period)s::interval
FROM (
    SELECT DISTINCT given.id, job.tenant_id, @need_name(given.id, jsonb_array_elements_text(job.meta -> 'workflows')) AS name,
        jsonb_strip_nulls(jsonb_build_object('workflows', given.meta -> 'workflows', 'overruled', given.meta -> 'overruled'))::text
            || '#' AS origin
    FROM unnest(%(ids)s::bigint[], %(metas)s::jsonb[]) AS given (id, meta)
    CROSS JOIN LATERAL (SELECT one.tenant_id, one.meta FROM jobs_active AS one WHERE one.id = given.id LIMIT 1) AS job
) AS need
WHERE (
    SELECT true
    FROM job_keys AS kept
    WHERE kept.tenant_id = need.tenant_id AND kept.job_name = need.name AND starts_with(kept.idempotency_key, need.origin)
    LIMIT 1
) IS NULL
