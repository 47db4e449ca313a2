-- observe/find_known_ids: find which of the given job and batch ids exist in this database.
--
-- ids  bigint[]
--
-- Returns each `id` that exists.
-- Index   jobs_active_pkey
SELECT given.id
FROM unnest(%(ids)s::bigint[]) AS given (id)
WHERE @is_unfinished(given.id)
    OR @is_batch(given.id)
    OR given.id IN (
        SELECT ended.id
        FROM @finished_jobs(ARRAY(SELECT other FROM unnest(%(ids)s::bigint[]) AS other WHERE NOT @is_batch(other))) AS ended
    )


-- observe/read_shard_number: read which shard this database is, from its id sequence.
--
-- step  bigint  the increment between two ids of a shard
--
-- Returns `number`, or no row if the database is not a shard.
SELECT mod(pg_sequence.seqstart, pg_sequence.seqincrement) AS number
FROM pg_sequence
WHERE pg_sequence.seqrelid = 'jobs_id'::regclass
    AND pg_sequence.seqincrement = %(step)s::bigint


-- observe/list_held_tenants: list the tenants that are on hold for a move between shards.
--
-- Returns `tenant_id` and `age` of each hold.
SELECT hold.tenant_id,
    statement_timestamp() - hold.held_at AS age
FROM tenant_holds AS hold
ORDER BY hold.tenant_id
