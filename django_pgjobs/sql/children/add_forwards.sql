-- add_forwards: note that the other shards need a request to cancel children.
--
-- ids           bigint[]  the superseded workflows
-- token         text      of the request
-- successor_id  bigint
-- period        interval  how long to keep trying
--
-- Returns nothing.
-- Locks   only the new rows.
INSERT INTO job_keys (@key_columns())
SELECT 0, @forward_name(), workflow.id || ' ' || %(token)s::text, %(successor_id)s::bigint,
    statement_timestamp(), statement_timestamp() + %(period)s::interval
FROM unnest(%(ids)s::bigint[]) AS workflow (id)
