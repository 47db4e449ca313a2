-- merge_job_periods: add old half hours of job names to longer periods, so that a week has few rows.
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
