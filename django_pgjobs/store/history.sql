-- partitions/read_lifetimes: read the period that should contain all history rows of the given jobs.
--
-- ids  bigint[]
--
-- Returns one row: `since`, `until`, `now`, and the number of `attempts` that should have a row.
-- Index   jobs_active_pkey
SELECT coalesce(min(least(job.created_at, job.until)), statement_timestamp()) AS since,
    coalesce(max(job.until), statement_timestamp()) AS until,
    statement_timestamp() AS now,
    coalesce(sum(job.claims - (job.status IN ('running', 'completed'))::integer), 0) AS attempts
FROM (
    SELECT created_at, statement_timestamp() AS until, status, claims FROM jobs_active WHERE id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT created_at, completed_at, status, claims FROM @finished_rows(%(ids)s::bigint[])
) AS job


-- partitions/read_first_end: read when the first of some jobs finished, so that the next statement can prune partitions.
--
-- ids  bigint[]
--
-- Returns one time, or null if none is in the history.
-- Index   jobs_active_pkey, jobs_completed_pkey
SELECT min(ended.completed_at) AS since
FROM @finished_jobs(%(ids)s::bigint[]) AS ended


-- partitions/read_result_orders: read the order of the keys in some jobs' results.
--
-- ids  bigint[]
--
-- Returns `id` and `result_order` of each finished job whose order differs from that of jsonb.
-- Index   jobs_completed_pkey
SELECT job.id, job.meta ->> 'result_order' AS result_order
FROM @finished_rows(%(ids)s::bigint[]) AS job
WHERE job.meta ->> 'result_order' IS NOT NULL


-- partitions/count_attempts_between: count the recorded attempts of some jobs in a period.
--
-- ids    bigint[]
-- since  timestamptz
-- until  timestamptz
--
-- Returns one number.
-- Index   job_attempts_pkey, in the partitions of that period
SELECT count(*) AS attempts
FROM job_attempts
WHERE job_id = ANY (%(ids)s::bigint[])
    AND finished_at BETWEEN %(since)s::timestamptz AND %(until)s::timestamptz


-- partitions/measure_ids: record which ids a partition of jobs_completed has.
--
-- starts_at  timestamptz
-- ends_at    timestamptz
--
-- The ids are split into 16 ranges, so that a job that was delayed for a year, or came from another shard,
-- doesn't make the partition a candidate for all the ids in between.
--
-- Returns nothing.
-- Locks   the partition's rows of pgjobs_id_ranges, ascending, until commit.
-- Index   jobs_completed_pkey, two probes per range
WITH jobs AS NOT MATERIALIZED (
    SELECT job.id FROM jobs_completed AS job WHERE @is_in_partition(job)
),
parts AS (
    SELECT part,
        (lowest + width * part)::bigint AS low,
        (lowest + width * (part + 1))::bigint AS high
    FROM (SELECT min(id) AS lowest, (max(id) - min(id)) / 16.0000 AS width FROM jobs) AS span
    CROSS JOIN generate_series(0, 15) AS part
)
INSERT INTO pgjobs_id_ranges (part, starts_at, ends_at, measured_at, first_id, last_id)
SELECT part, %(starts_at)s::timestamptz, %(ends_at)s::timestamptz, statement_timestamp(),
    (SELECT id FROM jobs WHERE id BETWEEN low AND high ORDER BY id LIMIT 1),
    (SELECT id FROM jobs WHERE id BETWEEN low AND high ORDER BY id DESC LIMIT 1)
FROM parts
ON CONFLICT (part, starts_at) DO UPDATE
SET (ends_at, measured_at, first_id, last_id) = (excluded.ends_at, excluded.measured_at, excluded.first_id, excluded.last_id)
