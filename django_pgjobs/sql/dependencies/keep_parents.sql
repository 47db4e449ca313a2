-- keep_parents: save the outcomes of parent jobs whose partition is about to be dropped.
--
-- starts_at  timestamptz  the partition's lower bound; null if unbounded
-- ends_at    timestamptz
--
-- Outcomes are also saved for finished dependents, because those may be redriven. Runs after
-- delete_dependencies, so that nothing is saved for dependents that are being dropped too.
--
-- For a batch, only a failure is saved: a single one determines the batch's outcome.
--
-- Returns `job_id` of each dependent.
-- Locks   job_dependencies rows, until commit.
-- Index   job_dependencies_parent
WITH successors AS (
    @keep_successors(
        (SELECT @outcome_columns(jobs_completed) FROM jobs_completed WHERE @is_in_partition(jobs_completed)),
        job_places.gate > @DEBOUNCE_GATE AND job_places.gate < @end_of_gates(@DEBOUNCE_GATE)
    )
)
UPDATE job_dependencies
SET status = parent.status,
    fingerprint = parent.fingerprint,
    result = parent.result
FROM (
    SELECT jobs_completed.id,
        jobs_completed.status,
        jobs_completed.fingerprint,
        jobs_completed.result
    FROM jobs_completed
    WHERE @is_in_partition(jobs_completed)
    UNION ALL
    SELECT jobs_completed.batch_id,
        jobs_completed.status,
        jobs_completed.fingerprint,
        NULL
    FROM jobs_completed
    WHERE @is_in_partition(jobs_completed)
        AND @is_member(jobs_completed)
        AND @has_failed(jobs_completed)
) AS parent
WHERE job_dependencies.parent_id = parent.id
    AND job_dependencies.status IS NULL
RETURNING job_dependencies.job_id
