-- measure_ids: record which ids a partition of jobs_completed has.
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
