-- add_statistics: append what a process has measured since its last write.
--
-- kinds         text[]    see job_statistics
-- queues        text[]    all arrays have the same length
-- job_names     text[]
-- bounds        float8[]
-- counts        bigint[]
-- microseconds  bigint[]
-- release       text      the release of this process
--
-- It also adds them to the current half hour of each job name.
--
-- Returns nothing.
-- Locks   those pgjobs_job_periods rows, waiting, in the order of their names.
WITH given AS MATERIALIZED (
    SELECT @statistic_key(one), one.count, one.microseconds
    FROM unnest(
        %(kinds)s::text[],
        %(queues)s::text[],
        %(job_names)s::text[],
        %(bounds)s::float8[],
        %(counts)s::bigint[],
        %(microseconds)s::bigint[]
    ) AS one (kind, queue_name, job_name, bound, count, microseconds)
),
periods AS (
    INSERT INTO pgjobs_job_periods AS known
        (job_name, period, release, first_seen, completed, failed, dead, microseconds)
    SELECT given.job_name,
        @period_of(statement_timestamp(), '30 minutes'),
        %(release)s::text,
        statement_timestamp(),
        coalesce(sum(given.count) FILTER (WHERE given.kind = 'completed'), 0),
        coalesce(sum(given.count) FILTER (WHERE given.kind IN ('failed', 'timeout', 'lost')), 0),
        coalesce(sum(given.count) FILTER (WHERE given.kind = 'dead'), 0),
        coalesce(sum(given.microseconds) FILTER (WHERE given.kind = 'completed'), 0)
    FROM given
    WHERE given.kind IN ('completed', 'failed', 'timeout', 'lost', 'dead')
    GROUP BY given.job_name
    ORDER BY given.job_name
    ON CONFLICT (job_name, period, release) DO UPDATE
    SET completed = known.completed + excluded.completed,
        failed = known.failed + excluded.failed,
        dead = known.dead + excluded.dead,
        microseconds = known.microseconds + excluded.microseconds
)
INSERT INTO job_statistics (kind, queue_name, job_name, bound, count, microseconds)
SELECT @statistic_key(given),
    given.count,
    given.microseconds
FROM given
