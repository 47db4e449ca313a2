-- forget_breakers: delete up to `limit` rows of circuit breakers' keys that are not needed any more.
--
-- kept   interval  a closed one is kept for so long after its last failure
-- limit  int       at least 1
--
-- Also those of a breaker that the code no longer declares: nobody would close them. And closed ones of
-- a breaker that is declared with other values by now: they get these with their next failure.
--
-- Returns `name` of each.
-- Locks   the deleted rows, SKIP LOCKED, until commit.
WITH stale AS MATERIALIZED (
    SELECT breakers.name
    FROM breakers
    LEFT JOIN breakers AS declared ON declared.name = breakers.keyed_by
    WHERE breakers.keyed_by IS NOT NULL
        AND (
            declared.name IS NULL
            OR (
                breakers.state = 'closed'
                AND (
                    (breakers.failure_ratio, breakers.minimum, breakers.period, breakers.cooldown, breakers.probes)
                        IS DISTINCT FROM
                        (declared.failure_ratio, declared.minimum, declared.period, declared.cooldown, declared.probes)
                    OR (
                        breakers.changed_at < statement_timestamp() - %(kept)s::interval
                        AND NOT EXISTS (
                            SELECT FROM outcome_counts
                            WHERE outcome_counts.subject = 'breaker ' || breakers.name
                                AND outcome_counts.counted_at > statement_timestamp() - %(kept)s::interval
                                AND outcome_counts.failures > 0
                        )
                    )
                )
            )
        )
    LIMIT %(limit)s::integer
    FOR UPDATE OF breakers SKIP LOCKED
)
DELETE FROM breakers
USING stale
WHERE breakers.name = stale.name
RETURNING breakers.name
