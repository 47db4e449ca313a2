-- delete_forwards: delete the rows of add_forwards whose requests have reached every shard.
--
-- keys   text[]
-- limit  int     their number
--
-- Returns nothing.
-- Locks   job_keys rows, SKIP LOCKED, until commit.
-- Index   job_keys_pkey
@prune(job_keys, job_keys.tenant_id = 0 AND job_keys.job_name = @forward_name() AND job_keys.idempotency_key = ANY (%(keys)s::text[]))
