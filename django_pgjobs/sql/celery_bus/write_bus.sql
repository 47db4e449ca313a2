-- write_bus: publish messages, in order.
--
-- exchanges     text[]
-- routing_keys  text[]
-- payloads      text[]
-- after         integer no less than the position of any earlier message of this transaction
-- channel       text    the channel to notify, or null to leave the messages for the next poll
--
-- Returns nothing.
-- Locks   the new rows, until commit.
WITH written AS (
    INSERT INTO pgjobs_celery_bus (exchange, routing_key, payload, position)
    SELECT given.exchange, given.routing_key, given.payload, %(after)s::integer + given.position
    FROM unnest(%(exchanges)s::text[], %(routing_keys)s::text[], %(payloads)s::text[])
        WITH ORDINALITY AS given (exchange, routing_key, payload, position)
)
SELECT pg_notify(%(channel)s::text, '')
WHERE %(channel)s::text IS NOT NULL
