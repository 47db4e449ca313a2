-- change_breaker: open, half-open or close a breaker, if it is in one of the expected states.
--
-- name         text
-- from_states  text[]       closed, open, half_open
-- state        text         the new one
-- reason       text
-- changed_by   text         empty for maintenance
-- pause        interval     the time until it lets probes through; null for never
-- now          timestamptz  null for the server's clock; only tests pass a value
--
-- Returns `name` if the breaker was in one of `from_states`, and nothing otherwise.
-- Locks   the breaker's row, waiting, until commit.
UPDATE breakers
SET state = %(state)s::text,
    reason = %(reason)s::text,
    changed_at = coalesce(%(now)s::timestamptz, statement_timestamp()),
    changed_by = %(changed_by)s::text,
    opened_at = CASE WHEN %(state)s::text <> 'closed'
        THEN coalesce(breakers.opened_at, %(now)s::timestamptz, statement_timestamp())
    END,
    retry_at = CASE WHEN %(state)s::text <> 'closed'
        THEN coalesce(%(now)s::timestamptz, statement_timestamp()) + %(pause)s::interval
    END
WHERE breakers.name = %(name)s::text
    AND breakers.state = ANY (%(from_states)s::text[])
RETURNING breakers.name
