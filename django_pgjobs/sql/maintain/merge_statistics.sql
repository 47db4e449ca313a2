-- merge_statistics: replace the rows of each bucket with a single row that holds their sum.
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
