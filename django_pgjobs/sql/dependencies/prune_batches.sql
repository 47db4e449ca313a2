-- prune_batches: delete up to `limit` finished batches that were created before the retention period.
--
-- retention  interval  how long history is kept
-- limit      int       at least 1
--
-- Returns `id` of each.
-- Index   jobs_active_batch
WITH forgotten AS (
    DELETE FROM job_batches
    WHERE job_batches.id = ANY (
            ARRAY(
                SELECT old.id
                FROM job_batches AS old
                WHERE old.created_at < statement_timestamp() - %(retention)s::interval
                    AND NOT @has_unfinished_member(old.id)
                    -- Dependents that are still blocked, or may be redriven, need the members' outcomes.
                    AND NOT EXISTS (SELECT FROM job_dependencies WHERE job_dependencies.parent_id = old.id)
                    AND NOT pgjobs_batch_has_reader(old.id)
                ORDER BY old.id
                LIMIT %(limit)s::integer
            )
        )
    RETURNING job_batches.id
),
outcomes AS (
    DELETE FROM pgjobs_batch_outcomes
    WHERE pgjobs_batch_outcomes.batch_id = ANY (ARRAY(SELECT forgotten.id FROM forgotten))
)
SELECT forgotten.id
FROM forgotten
