-- lock_gates: take the exclusive right to admit jobs at the given gates, until the transaction ends.
--
-- gates    text[]
-- timeout  text    the longest wait for a lock, in the format of lock_timeout
--
-- take_permits or take_turns follows in the same transaction. As a separate statement it gets a new
-- snapshot, which includes every job that the previous lock holder admitted.
--
-- Gates are hashed into 1,024 buckets, so that no claim can fill the server's lock table. Buckets are
-- locked in ascending order and before any row, which prevents deadlocks. The locks are only held
-- briefly, so waiting is better than requeuing the claimed jobs.
--
-- Returns nothing useful.
-- Locks   advisory locks of the class 1785160052 ('jgat' in ASCII), until commit.
SELECT pg_advisory_xact_lock(1785160052, ordered.bucket)
FROM (SELECT set_config('lock_timeout', %(timeout)s::text, true)) AS patience
CROSS JOIN (
    SELECT DISTINCT hashtext(named.gate) & 1023 AS bucket
    FROM unnest(%(gates)s::text[]) AS named (gate)
    ORDER BY 1
) AS ordered
