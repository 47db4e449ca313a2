-- find_started: find out which of some jobs that have just finished had started.
--
-- ids  bigint[]  the caller saw them unfinished earlier in its transaction
--
-- A lower bound on the finish time prunes older partitions. It has a margin, because a finish time is
-- taken before its commit.
--
-- Returns `id` of each.
-- Index   jobs_completed_pkey
SELECT wanted.id
FROM unnest(%(ids)s::bigint[]) AS wanted (id)
WHERE (
    SELECT jobs_completed.started_at
    FROM jobs_completed
    WHERE jobs_completed.id = wanted.id
        AND jobs_completed.completed_at >= transaction_timestamp() - interval '1 day'
    LIMIT 1
) IS NOT NULL
