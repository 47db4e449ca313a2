-- reserve_ids: ids for rows that a client writes with COPY, and what an INSERT would look up.
--
-- count  int  how many ids to reserve
--
-- Returns `ids` in ascending order; `epoch`; the server's clock in `microseconds` since 1970, because a
-- timestamptz is loaded as a naive datetime if USE_TZ is false; `aging_queues`, whose priorities age,
-- with the `priority_worth` of each in milliseconds; and `has_row_security`, which rules out COPY.
-- Locks   jobs_active in the mode of any writer, until commit.

-- Writes nothing, but locks the table before the epoch is read, as every writer does: see
-- list_writers.
WITH no_job AS (
    INSERT INTO jobs_active (id)
    SELECT 0
    WHERE false
)
SELECT ARRAY(SELECT nextval('jobs_id') FROM generate_series(1, %(count)s::integer)) AS ids,
    jobs_epoch.last_value AS epoch,
    (extract(epoch FROM statement_timestamp()) * 1000000)::bigint AS microseconds,
    aging.aging_queues,
    aging.priority_worth,
    row_security_active('jobs_active') AS has_row_security
FROM jobs_epoch
CROSS JOIN (
    SELECT array_agg(queue_config.queue_name) AS aging_queues,
        array_agg((extract(epoch FROM queue_config.priority_aging) * 1000)::bigint) AS priority_worth
    FROM queue_config
    WHERE queue_config.priority_aging IS NOT NULL
) AS aging
