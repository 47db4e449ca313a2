-- observe/may_read_environment: check that the table pgjobs_environment exists, and that this role may read it.
--
-- Returns `may_read`.
SELECT coalesce(has_table_privilege(to_regclass('pgjobs_environment'), 'SELECT'), false) AS may_read


-- observe/read_environment: read which environment the database is marked with.
--
-- Returns `name`, which is empty if there is no mark.
-- Index   pgjobs_environment_pkey
SELECT coalesce((SELECT mark.name FROM pgjobs_environment AS mark WHERE mark.id = 1), '') AS name


-- administer/cancel_copied_jobs: in a copied database, cancel a batch of unfinished jobs, even running ones, without hooks.
--
-- after_id  bigint   the highest id of the previous batch
-- limit     integer
-- reason    text
--
-- The workers of the running jobs use the original database, so none would confirm a cancellation here.
-- Cancel all batches in one transaction, or the end of one job could unblock a fallback in a later batch.
-- A locked row is an error, because a skipped job would run.
--
-- Returns the `id` of each job.
-- Locks   jobs_active rows, NOWAIT, until commit.
-- Index   jobs_active_pkey
WITH found AS MATERIALIZED (
    SELECT jobs_active.id
    FROM jobs_active
    WHERE jobs_active.id > %(after_id)s::bigint
    ORDER BY jobs_active.id
    LIMIT %(limit)s::integer
    FOR UPDATE NOWAIT
),
finished AS (
    DELETE FROM jobs_active
    USING found
    WHERE @has_id(jobs_active, found.id)
    RETURNING @kept_columns(jobs_active),
        'cancelled' AS status,
        clock_timestamp() AS finished_at,
        NULL AS error_class,
        %(reason)s::text AS error_message,
        NULL AS fingerprint,
        NULL AS result,
        NULL AS log,
        'cancelled' AS end_reason,
        NULL AS cause_id,
        NULL AS cause_gate
),
buried AS (
    @move_to_history(finished)
    RETURNING id,
        @after_end(false) AS batch_id
)
SELECT buried.id
FROM buried
