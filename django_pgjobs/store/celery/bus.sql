-- celery_bus/write_bus: publish messages, in order.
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


-- celery_bus/read_bus: read the messages of an exchange that were committed after a snapshot.
--
-- exchange  text
-- pattern   text  a regular expression for the routing key
-- since     text  the snapshot that the previous call returned, or null to start now
--
-- Returns one row: the current snapshot, and an array of the payloads in order.
-- Locks   nothing.
-- Index   pgjobs_celery_bus_pkey

-- Read the transactions that the last snapshot could not see. Reading "after the last id" would skip a message that
-- commits later than one with a higher id.
WITH unseen (first, last) AS (
    SELECT
        pg_snapshot_xmax(%(since)s::text::pg_snapshot)::text::bigint,
        pg_snapshot_xmax(pg_current_snapshot())::text::bigint - 1
    UNION ALL
    SELECT was_open::text::bigint, was_open::text::bigint
    FROM pg_snapshot_xip(%(since)s::text::pg_snapshot) AS was_open
)
SELECT pg_current_snapshot()::text AS snapshot, ARRAY(
    SELECT message.payload
    FROM unseen
    CROSS JOIN LATERAL (
        SELECT transaction_id, position, sender, payload
        FROM pgjobs_celery_bus
        WHERE exchange = %(exchange)s::text
            AND transaction_id BETWEEN unseen.first AND unseen.last
            AND routing_key ~ %(pattern)s::text
        -- Keeps the range in the index scan, even in a plan that was made for an empty table.
        OFFSET 0
    ) AS message
    -- A role that may only write can send events and tasks, but can't command the workers.
    WHERE right(%(exchange)s::text, 7) <> '.pidbox'
        OR has_table_privilege(to_regrole(quote_ident(message.sender)), 'pgjobs_celery_bus', 'SELECT')
    ORDER BY message.transaction_id, message.position
) AS payloads


-- celery_bus/prune_bus: delete up to `limit` messages that are more than a minute old.
--
-- limit  int
--
-- Returns one row for each.
-- Locks   the deleted rows, SKIP LOCKED, until commit.
-- Index   pgjobs_celery_bus_age
DELETE FROM pgjobs_celery_bus
WHERE ctid = ANY (
    ARRAY(
        SELECT expired.ctid
        FROM pgjobs_celery_bus AS expired
        WHERE expired.sent_at < statement_timestamp() - interval '1 minute'
        ORDER BY expired.sent_at
        LIMIT %(limit)s::integer
        FOR UPDATE SKIP LOCKED
    )
)
RETURNING position


-- celery_bus/may_command: check whether Celery's workers obey this role. See read_bus.
--
-- Returns one boolean.
-- Locks   nothing.
SELECT has_table_privilege('pgjobs_celery_bus', 'SELECT') AS may_command
