-- probe_sharers: raise a serialization failure if share_keys has marked a key since the transaction's snapshot.
--
-- tenant_ids        bigint[]
-- job_names         text[]    of the same length
-- idempotency_keys  text[]    the gates of the keys
-- slots             int[]     from list_marker_slots, each checked for every key
--
-- Returns nothing.
-- Locks   job_keys rows, waiting, until the caller rolls this back.
INSERT INTO job_keys (@key_columns())
SELECT given.tenant_id, given.job_name, given.gate || '/' || slot, 0, statement_timestamp(), statement_timestamp()
FROM unnest(%(tenant_ids)s::bigint[], %(job_names)s::text[], %(idempotency_keys)s::text[]) AS given (tenant_id, job_name, gate)
CROSS JOIN unnest(%(slots)s::integer[]) AS slot
ORDER BY given.gate, slot
ON CONFLICT DO NOTHING
