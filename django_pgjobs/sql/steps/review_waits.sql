-- review_waits: check whether the jobs and batches that jobs wait for have finished.
--
-- after  bigint  continue after this waiting job
-- limit  int     at least 1
--
-- A wait is no longer watched once its job has finished or was claimed again. An attempt that reaches it renews it.
--
-- Returns `job_id`, `name` and `is_awaited` (it is over: pass it to resume_jobs) of each wait that was examined.
-- Locks   pgjobs_steps rows, SKIP LOCKED, until commit.
-- Index   pgjobs_steps_watched, jobs_active_pkey, jobs_active_batch
WITH found AS MATERIALIZED (
    SELECT step.job_id,
        step.name,
        step.claim,
        step.awaited_id,
        step.claim = (SELECT job.claims FROM jobs_active AS job WHERE job.id = step.job_id) AS is_current
    FROM pgjobs_steps AS step
    WHERE step.is_watched
        AND step.job_id > %(after)s::bigint
    ORDER BY step.job_id
    LIMIT %(limit)s::integer
),
outdated AS MATERIALIZED (
    SELECT wait.ctid
    FROM found
    CROSS JOIN LATERAL (
        SELECT step.ctid
        FROM pgjobs_steps AS step
        WHERE step.job_id = found.job_id
            AND step.name = found.name
            AND step.claim = found.claim
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS wait
    WHERE found.is_current IS NOT TRUE
),
dropped AS (
    UPDATE pgjobs_steps
    SET is_watched = false
    WHERE pgjobs_steps.ctid = ANY (ARRAY(SELECT outdated.ctid FROM outdated))
)
SELECT found.job_id,
    found.name,
    @has_finished(found.awaited_id) AS is_awaited
FROM found
ORDER BY found.job_id
