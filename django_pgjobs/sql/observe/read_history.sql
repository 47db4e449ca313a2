-- read_history: read what each queue did in each minute of the last hour.
--
-- Returns for each active queue `queue_name`, its `minutes` (0 is the oldest, 59 the current one), and for each
-- minute `completed`, `failed`, `dead`, `started` and `pending` (null if unknown).
SELECT counted.queue_name,
    array_agg((date_part('epoch', counted.minute - hour.began_at) / 60)::integer) AS minutes,
    array_agg(counted.completed) AS completed,
    array_agg(counted.failed) AS failed,
    array_agg(counted.dead) AS dead,
    array_agg(counted.started) AS started,
    array_agg(counted.pending) AS pending
FROM date_trunc('minute', statement_timestamp() - interval '59 min') AS hour (began_at)
JOIN queue_minutes AS counted ON counted.minute BETWEEN hour.began_at AND statement_timestamp()
GROUP BY counted.queue_name
ORDER BY counted.queue_name
