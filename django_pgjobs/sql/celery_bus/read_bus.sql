-- read_bus: read the messages of an exchange that were committed after a snapshot.
--
-- exchange  text
-- pattern   text  a regular expression for the routing key
-- since     text  the snapshot that the previous call returned, or null to start now
--
-- Returns one row: the current snapshot, and an array of the payloads in order.
-- Locks   nothing.
-- Index   pgjobs_celery_bus_pkey

-- Not "after the last id", which would skip a message that commits later than its successor.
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
