-- poll_queues: tell an idle worker whether there is anything to claim or to stage.
--
-- limit  int  at least 1; null for all
--
-- Returns one row: up to `limit` `queues` with pending jobs, the `unpaused` ones among them, and `next_due` (the time
-- until the first waiting job is due, which may be negative or null).
-- Index   jobs_active_claim, jobs_active_waiting
SELECT coalesce(array_agg(pending.queue_name), '{}') AS queues,
    coalesce(array_agg(pending.queue_name) FILTER (WHERE NOT @is_paused(pending.queue_name)), '{}') AS unpaused,
    @first_due_time() - clock_timestamp() AS next_due
FROM (@pending_queues(%(limit)s::integer)) AS pending
