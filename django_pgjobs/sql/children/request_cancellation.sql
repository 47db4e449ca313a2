-- request_cancellation: store a request to cancel the children of workflows, including later ones.
--
-- ids      bigint[]  the workflows, which may be on other shards
-- token    text      identifies the request on all shards
-- tenants  bigint[]  whose jobs it applies to; null for all
-- period   interval  how long to keep it
--
-- Returns nothing.
-- Locks   only the new rows. Waits for a transaction that is forwarding the same request.
INSERT INTO job_keys (@key_columns())
SELECT 0, @request_name(workflow.id), concat_ws(' ', %(token)s::text, tenant.id), 0,
    statement_timestamp(), statement_timestamp() + %(period)s::interval
FROM unnest(%(ids)s::bigint[]) AS workflow (id)
CROSS JOIN unnest(coalesce(%(tenants)s::bigint[], '{NULL}')) AS tenant (id)
ON CONFLICT DO NOTHING
