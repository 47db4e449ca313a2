-- start_probes: start the next round of probes of a half-open breaker, if it is due.
--
-- name  text
--
-- The next round starts after `cooldown` even if these probes have not finished: their queue may have no
-- worker, their worker may die, or the service that they call may never respond.
--
-- Returns `probes`, the number to release; nothing if none is due, or if another session is
-- changing the breaker.
-- Locks   the breaker's row, SKIP LOCKED, until commit.
WITH due AS MATERIALIZED (
    SELECT breakers.name
    FROM breakers
    WHERE breakers.name = %(name)s::text
        AND breakers.state = 'half_open'
        AND breakers.retry_at <= statement_timestamp()
    FOR NO KEY UPDATE SKIP LOCKED
)
UPDATE breakers
SET retry_at = statement_timestamp() + breakers.cooldown
FROM due
WHERE breakers.name = due.name
RETURNING breakers.probes
