-- forget_batches: forget up to `limit` batches that were made long ago and have ended.
--
-- retention  interval  how long history is kept
-- limit      int       at least 1
--
-- Returns `id` of each.
-- Index   jobs_active_batch
DELETE FROM job_batches
WHERE job_batches.id = ANY (
        ARRAY(
            SELECT old.id
            FROM job_batches AS old
            WHERE old.created_at < statement_timestamp() - %(retention)s::interval
                AND (
                    SELECT jobs_active.id
                    FROM jobs_active
                    WHERE jobs_active.batch_id = old.id
                    ORDER BY jobs_active.id DESC
                    LIMIT 1
                ) IS NULL
                -- Only its row tells those who still wait, or may be redriven, that it has failed.
                AND (old.purged = 0 OR NOT EXISTS (SELECT FROM job_dependencies WHERE job_dependencies.parent_id = old.id))
            ORDER BY old.id
            LIMIT %(limit)s::integer
        )
    )
RETURNING job_batches.id
