-- prune_job_periods: delete up to `limit` old counts of job names.
--
-- kept   interval  how long they are kept
-- limit  int       at least 1
--
-- Returns `job_name` of each.
-- Locks   the rows, SKIP LOCKED, until commit.
@prune(pgjobs_job_periods, pgjobs_job_periods.period < statement_timestamp() - %(kept)s::interval)
RETURNING pgjobs_job_periods.job_name
