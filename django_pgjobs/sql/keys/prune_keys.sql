-- prune_keys: delete up to `limit` keys whose period is over and whose job has started.
--
-- limit  int  at least 1
--
-- Returns `job_id` of each.
-- Locks   job_keys rows, SKIP LOCKED, until commit.
-- Index   job_keys_expiry, jobs_active_pkey
WITH gone AS MATERIALIZED (
    SELECT job_keys.ctid
    FROM job_keys
    WHERE job_keys.expires_at <= statement_timestamp()
        AND (
            SELECT jobs_active.id
            FROM jobs_active
            WHERE jobs_active.id = job_keys.job_id
                AND (NOT @has_started(jobs_active) OR starts_with(job_keys.job_name, @need_prefix()))
        ) IS NULL
    ORDER BY job_keys.expires_at
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
),
-- What keep_successors has saved for jobs that have finished since.
outcomes AS MATERIALIZED (
    @prune(pgjobs_batch_outcomes, pgjobs_batch_outcomes.batch_id < 0 AND NOT @is_unfinished(-pgjobs_batch_outcomes.batch_id))
)
DELETE FROM job_keys
WHERE job_keys.ctid = ANY (ARRAY(SELECT gone.ctid FROM gone))
RETURNING job_keys.job_id
