-- read_shard_number: which shard this database is, as its sequence of ids says.
--
-- step  bigint  between two ids of a shard
--
-- Returns `number`, or no row where the database is no shard.
SELECT mod(pg_sequence.seqstart, pg_sequence.seqincrement) AS number
FROM pg_sequence
WHERE pg_sequence.seqrelid = 'jobs_id'::regclass
    AND pg_sequence.seqincrement = %(step)s::bigint
