-- finish/add_statistics: append what a process has measured since its last write.
--
-- kinds         text[]    see job_statistics
-- queues        text[]    all arrays have the same length
-- job_names     text[]
-- bounds        float8[]
-- counts        bigint[]
-- microseconds  bigint[]
-- release       text      the release of this process
--
-- The numbers are also added to each job name's row in pgjobs_job_periods for the current half hour.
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


-- observe/read_statistics: sum the statistics that all processes have recorded since the tables were created.
--
-- Returns `kind`, `queue_name`, `job_name`, `bound`, `count` and `microseconds` for each nonempty bucket, sorted
-- in that order. The totals never decrease.
SELECT @statistic_key(job_statistics),
    sum(job_statistics.count)::bigint AS count,
    sum(job_statistics.microseconds)::bigint AS microseconds
FROM job_statistics
GROUP BY @statistic_key(job_statistics)
ORDER BY @statistic_key(job_statistics)


-- maintain/merge_statistics: replace the rows of each bucket with a single row that holds their sum.
--
-- limit  int  the maximum number of rows to merge
--
-- One statement, so that a reader sees either the old rows or their sum.
--
-- Returns `id` of each new row.
-- Locks   the old rows, SKIP LOCKED, until commit.
-- Index   job_statistics_pkey
WITH old AS MATERIALIZED (
    SELECT job_statistics.id
    FROM job_statistics
    WHERE (@statistic_key(job_statistics)) IN (
            SELECT @statistic_key(repeated)
            FROM job_statistics AS repeated
            GROUP BY @statistic_key(repeated)
            HAVING count(*) > 1
        )
    ORDER BY job_statistics.id
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
taken AS (
    DELETE FROM job_statistics
    WHERE job_statistics.id = ANY (ARRAY(SELECT old.id FROM old))
    RETURNING @statistic_key(job_statistics),
        job_statistics.count,
        job_statistics.microseconds
)
INSERT INTO job_statistics (kind, queue_name, job_name, bound, count, microseconds)
SELECT @statistic_key(taken),
    sum(taken.count)::bigint,
    sum(taken.microseconds)::bigint
FROM taken
GROUP BY @statistic_key(taken)
RETURNING id


-- job_names/merge_job_periods: add old half hours of job names to longer periods, so that a week has few rows.
--
-- after   interval  the age from which they are merged
-- length  interval  of a merged period, which is stored in the row of its first half hour
-- limit   int       the maximum number of rows to merge
--
-- One statement, so that a reader sees either the old rows or their sum.
--
-- Returns `job_name` of each row that was merged into another.
-- Locks   the old rows and those that they are added to, SKIP LOCKED, until commit.
WITH old AS MATERIALIZED (
    SELECT part.ctid
    FROM pgjobs_job_periods AS part
    LEFT JOIN pgjobs_job_periods AS whole ON whole.job_name = part.job_name
        AND whole.period = @period_of(part.period, %(length)s::interval)
        AND whole.release = part.release
    WHERE part.period < statement_timestamp() - %(after)s::interval
        AND part.period <> @period_of(part.period, %(length)s::interval)
        -- The upsert below would wait for a locked row.
        AND (
            whole.ctid IS NULL
            OR EXISTS (SELECT FROM pgjobs_job_periods AS free WHERE free.ctid = whole.ctid FOR UPDATE SKIP LOCKED)
        )
    LIMIT %(limit)s::integer
    FOR UPDATE OF part SKIP LOCKED
),
taken AS (
    DELETE FROM pgjobs_job_periods AS part
    WHERE part.ctid = ANY (ARRAY(SELECT old.ctid FROM old))
    RETURNING part.job_name,
        @period_of(part.period, %(length)s::interval) AS period,
        part.release,
        part.first_seen,
        part.completed,
        part.failed,
        part.dead,
        part.microseconds
),
merged AS (
    INSERT INTO pgjobs_job_periods AS known
        (job_name, period, release, first_seen, completed, failed, dead, microseconds)
    SELECT taken.job_name,
        taken.period,
        taken.release,
        min(taken.first_seen),
        sum(taken.completed),
        sum(taken.failed),
        sum(taken.dead),
        sum(taken.microseconds)
    FROM taken
    GROUP BY taken.job_name, taken.period, taken.release
    ON CONFLICT (job_name, period, release) DO UPDATE
    SET first_seen = least(known.first_seen, excluded.first_seen),
        completed = known.completed + excluded.completed,
        failed = known.failed + excluded.failed,
        dead = known.dead + excluded.dead,
        microseconds = known.microseconds + excluded.microseconds
)
SELECT taken.job_name
FROM taken


-- job_names/prune_job_periods: delete up to `limit` old counts of job names.
--
-- kept   interval  how long they are kept
-- limit  int       at least 1
--
-- Returns `job_name` of each.
-- Locks   the rows, SKIP LOCKED, until commit.
@prune(pgjobs_job_periods, pgjobs_job_periods.period < statement_timestamp() - %(kept)s::interval)
RETURNING pgjobs_job_periods.job_name


-- finish/count_minute: add to the queues' counts for the current minute.
--
-- queues     text[]  ascending, so that two workers cannot deadlock
-- completed  int[]   all arrays have the same length
-- failed     int[]
-- dead       int[]
-- started    int[]
--
-- Not durable: a chart is not worth waiting for the disk.
--
-- Returns nothing.
-- Locks   the queues' rows of this minute, waiting, in the order of their names.
WITH hint AS MATERIALIZED (@commit_without_waiting())
INSERT INTO queue_minutes (minute, queue_name, completed, failed, dead, started)
SELECT date_trunc('minute', statement_timestamp()),
    given.queue_name,
    given.completed,
    given.failed,
    given.dead,
    given.started
FROM hint
CROSS JOIN unnest(
    %(queues)s::text[],
    %(completed)s::integer[],
    %(failed)s::integer[],
    %(dead)s::integer[],
    %(started)s::integer[]
) WITH ORDINALITY AS given (queue_name, completed, failed, dead, started, position)
ORDER BY given.position
ON CONFLICT (minute, queue_name) DO UPDATE
SET completed = queue_minutes.completed + excluded.completed,
    failed = queue_minutes.failed + excluded.failed,
    dead = queue_minutes.dead + excluded.dead,
    started = queue_minutes.started + excluded.started


-- maintain/record_pending: record the number of pending jobs in each queue for the current minute.
--
-- queues   text[]  in ascending order, to prevent deadlocks
-- pending  int[]   the count for each; null if it is too large to count
--
-- A queue that is not listed, but was active in the last ten minutes, is recorded with zero.
--
-- Returns nothing.
-- Locks   the queues' rows of this minute, waiting, in the order of their names.
WITH hint AS MATERIALIZED (@commit_without_waiting())
INSERT INTO queue_minutes (minute, queue_name, pending)
SELECT date_trunc('minute', statement_timestamp()),
    named.queue_name,
    named.pending
FROM hint
CROSS JOIN (
    SELECT given.queue_name,
        given.pending
    FROM unnest(%(queues)s::text[], %(pending)s::integer[]) AS given (queue_name, pending)
    UNION ALL
    SELECT DISTINCT recent.queue_name,
        0
    FROM queue_minutes AS recent
    WHERE recent.minute > statement_timestamp() - interval '10 min'
        AND recent.queue_name <> ALL (%(queues)s::text[])
        AND (recent.pending > 0 OR recent.started + recent.completed + recent.failed + recent.dead > 0)
) AS named
ORDER BY named.queue_name
ON CONFLICT (minute, queue_name) DO UPDATE
SET pending = excluded.pending


-- observe/read_history: read what each queue did in each minute of the last hour.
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


-- observe/read_periods: read what all queues did in each period, with the median wait of a sample of jobs.
--
-- since   timestamptz  the start of the first period
-- until   timestamptz  the end of the last one
-- day     timestamptz  the start of the partition that `since` is in
-- period  interval     the length of a period
--
-- No index orders the history by time, so the sample steps down through the ids at even intervals. About 700 steps
-- cover the jobs of these periods, and up to 300 more are a margin.
--
-- Returns `completed`, `failed` and `wait` (null if no job was sampled) for each period, oldest first.
-- Index   queue_minutes_pkey, jobs_completed_pkey
WITH RECURSIVE counted AS (
    SELECT @period_of(minute, %(period)s::interval) AS period, sum(completed) AS good, sum(failed + dead) AS bad
    FROM queue_minutes WHERE minute >= %(since)s::timestamptz
    GROUP BY 1
),
sample AS (
    SELECT 9223372036854775807 AS id, NULL::timestamptz AS period, NULL::interval AS wait, 0 AS step
    UNION ALL
    SELECT next.id, @period_of(next.completed_at, %(period)s::interval), next.wait, sample.step + 1
    FROM sample
    CROSS JOIN LATERAL (
        SELECT job.id, job.completed_at, job.locked_at - job.scheduled_at AS wait
        FROM jobs_completed AS job
        WHERE job.id < sample.id - (SELECT coalesce(sum(good + bad), 0)::bigint / 700 FROM counted)
            AND job.completed_at >= %(day)s::timestamptz
            AND job.completed_at < %(until)s::timestamptz
        ORDER BY job.id DESC
        LIMIT 1
    ) AS next
    WHERE sample.step < 1000
)
SELECT coalesce(counted.good, 0) AS completed,
    coalesce(counted.bad, 0) AS failed,
    (SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY wait) FROM sample WHERE sample.period = span.period) AS wait
FROM generate_series(%(since)s::timestamptz, %(until)s::timestamptz - %(period)s::interval, %(period)s::interval)
    AS span (period)
LEFT JOIN counted ON counted.period = span.period
ORDER BY span.period


-- maintain/prune_minutes: delete up to `limit` old per-minute counts.
--
-- kept   interval  how long they are kept
-- limit  int       at least 1
--
-- Returns `queue_name` of each.
-- Locks   the rows, SKIP LOCKED, until commit.
@prune_before(queue_minutes, minute, statement_timestamp() - %(kept)s::interval)
RETURNING queue_minutes.queue_name
