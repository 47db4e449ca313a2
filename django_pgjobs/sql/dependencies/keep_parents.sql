-- keep_parents: note how jobs have ended that others wait for, or have waited for.
--
-- starts_at  timestamptz  of the history that is about to be dropped; null for its beginning
-- ends_at    timestamptz
--
-- Also for those that have ended later, since they may be redriven. Runs after forget_dependencies, so that
-- nothing is noted for those that are dropped too.
--
-- Of a batch, a failure is noted: one is enough to know how it has ended.
--
-- Returns `job_id` of each that waits or has waited.
-- Locks   job_dependencies rows, until commit.
-- Index   job_dependencies_parent
UPDATE job_dependencies
SET status = parent.status,
    result = parent.result
FROM (
    SELECT jobs_completed.id,
        jobs_completed.status,
        jobs_completed.result
    FROM jobs_completed
    WHERE jobs_completed.completed_at >= coalesce(%(starts_at)s::timestamptz, '-infinity')
        AND jobs_completed.completed_at < %(ends_at)s::timestamptz
    UNION ALL
    SELECT jobs_completed.batch_id,
        jobs_completed.status,
        NULL
    FROM jobs_completed
    WHERE jobs_completed.completed_at >= coalesce(%(starts_at)s::timestamptz, '-infinity')
        AND jobs_completed.completed_at < %(ends_at)s::timestamptz
        AND jobs_completed.batch_id <> jobs_completed.id
        AND jobs_completed.status > 'completed'
) AS parent
WHERE job_dependencies.parent_id = parent.id
    AND job_dependencies.status IS NULL
RETURNING job_dependencies.job_id
