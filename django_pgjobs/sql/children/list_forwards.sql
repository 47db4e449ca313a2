-- list_forwards: list the requests of add_forwards.
--
-- successor_id  bigint  null for those of any job
-- limit         int
--
-- The newest come first, so that the backlog for a shard that is down doesn't delay the other shards.
--
-- Returns `workflow_id` and `token` of each.
-- Index   job_keys_pkey
SELECT split_part(kept.idempotency_key, ' ', 1)::bigint AS workflow_id, split_part(kept.idempotency_key, ' ', 2) AS token
FROM job_keys AS kept
WHERE kept.tenant_id = 0
    AND kept.job_name = @forward_name()
    AND coalesce(kept.job_id = %(successor_id)s::bigint, true)
ORDER BY kept.taken_at DESC
LIMIT %(limit)s::integer
