-- prune_breakers: delete up to `limit` per-key circuit breaker rows that are no longer needed.
--
-- kept       interval  how long a closed key is kept after its last failure
-- retention  interval  how long a half-open key waits for a job to probe with; null for no limit
-- limit      int       at least 1
--
-- This also deletes the keys of a breaker that is no longer declared, which nothing would close, and the
-- closed keys of a breaker whose settings have changed. Their next failure recreates them with the new ones.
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
            OR (breakers.state = 'half_open' AND breakers.retry_at < statement_timestamp() - %(retention)s::interval)
            OR (
                breakers.state = 'closed'
                AND (
                    (@breaker_options(breakers)) IS DISTINCT FROM (@breaker_options(declared))
                    OR (
                        breakers.changed_at < statement_timestamp() - %(kept)s::interval
                        AND NOT EXISTS (
                            SELECT FROM outcome_counts
                            WHERE outcome_counts.subject = @BREAKER_GATE || breakers.name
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
