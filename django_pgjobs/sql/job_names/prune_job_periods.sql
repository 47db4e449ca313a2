-- prune_job_periods: delete up to `limit` old counts of job names.
--
-- kept   interval  how long they are kept
-- limit  int       at least 1
--
-- Returns `job_name` of each.
-- Locks   the rows, SKIP LOCKED, until commit.
WITH old AS MATERIALIZED (
    SELECT counted.ctid
    FROM pgjobs_job_periods AS counted
    WHERE counted.period < statement_timestamp() - %(kept)s::interval
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM pgjobs_job_periods AS counted
WHERE counted.ctid = ANY (ARRAY(SELECT old.ctid FROM old))
RETURNING counted.job_name
