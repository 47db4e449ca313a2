-- probe_sharers: raise a serialization failure if share_keys has marked a key since the transaction's snapshot.
--
-- tenant_ids        bigint[]
-- job_names         text[]    of the same length, as all that follow
-- idempotency_keys  text[]    the gates of the keys
--
-- Returns nothing.
-- Locks   job_keys rows, waiting, until the caller rolls this back. None at READ COMMITTED.
INSERT INTO job_keys (@key_columns())
SELECT given.tenant_id, given.job_name, given.gate || '/' || slot, 0, statement_timestamp(), statement_timestamp()
FROM unnest(%(tenant_ids)s::bigint[], %(job_names)s::text[], %(idempotency_keys)s::text[]) AS given (tenant_id, job_name, gate)
CROSS JOIN @marker_slots()
WHERE @keeps_snapshot()
ORDER BY given.gate, slot
ON CONFLICT DO NOTHING
