-- lock_gates: become the only one who lets jobs through some gates, until the transaction ends.
--
-- gates    text[]
-- timeout  text    longest wait for a lock, as lock_timeout takes it
--
-- The first half of take_permits and take_turns, which come in the same transaction. They are later
-- statements, so their snapshot has everybody whom the one before has let through.
--
-- Locked are 1,024 buckets and not each gate, so that no claim can fill the server's table of
-- locks. They are taken in ascending order and before any row, so that nobody waits in a circle.
-- Everybody holds them for a moment only; so to wait is better than to give back what was claimed.
--
-- Returns nothing of interest.
-- Locks   advisory locks of the class 1785160052 ('jgat' in ASCII), until commit.
SELECT pg_advisory_xact_lock(1785160052, ordered.bucket)
FROM (SELECT set_config('lock_timeout', %(timeout)s::text, true)) AS patience
CROSS JOIN (
    SELECT DISTINCT hashtext(named.gate) & 1023 AS bucket
    FROM unnest(%(gates)s::text[]) AS named (gate)
    ORDER BY 1
) AS ordered
