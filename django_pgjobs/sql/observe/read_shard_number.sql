-- read_shard_number: read which shard this database is, from its id sequence.
--
-- step  bigint  the increment between two ids of a shard
--
-- Returns `number`, or no row if the database is not a shard.
SELECT mod(pg_sequence.seqstart, pg_sequence.seqincrement) AS number
FROM pg_sequence
WHERE pg_sequence.seqrelid = 'jobs_id'::regclass
    AND pg_sequence.seqincrement = %(step)s::bigint
