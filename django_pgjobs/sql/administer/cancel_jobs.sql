-- cancel_jobs: cancel jobs that are not running, and request the cancellation of running ones.
--
-- ids          bigint[]
-- reasons      text[]    one for each id, like the next two
-- end_reasons  text[]    see EndReason
-- cause_ids    bigint[]
-- error_class  text      null for a manual cancellation
-- unneeded     bigint[]  those of the jobs that were not needed, which is no failure
--
-- Rows that another session has locked are skipped, because a transaction that holds row locks must never
-- wait for more. Call again for the ids that are missing from the result.
--
-- Returns `id`, `tenant_id` and `status` of each job found: cancelled, or running (cancellation requested).
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH found AS MATERIALIZED (
    SELECT job.id,
        job.status,
        wanted.reason,
        wanted.end_reason,
        wanted.cause_id
    FROM unnest(%(ids)s::bigint[], %(reasons)s::text[], %(end_reasons)s::text[], %(cause_ids)s::bigint[])
        AS wanted (id, reason, end_reason, cause_id)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.status
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
            AND (%(error_class)s::text IS NOT NULL OR wanted.id = ANY (%(unneeded)s::bigint[]) OR NOT @needs_handover(jobs_active))
        FOR UPDATE SKIP LOCKED
    ) AS job
),
-- A running job becomes cancelled whatever the outcome of its attempt, and is never retried.
requested AS (
    UPDATE jobs_active
    SET cancel_requested = true,
        cancel_reason = found.reason,
        cancel_end_reason = found.end_reason,
        cancel_cause_id = found.cause_id
    FROM found
    WHERE @has_id(jobs_active, found.id)
        AND jobs_active.status = 'running'
    RETURNING jobs_active.id,
        jobs_active.tenant_id,
        jobs_active.status
),
-- All other jobs move to the history immediately.
finished AS (
    DELETE FROM jobs_active
    USING found
    WHERE @has_id(jobs_active, found.id)
        AND jobs_active.status <> 'running'
    RETURNING @kept_columns(jobs_active),
        'cancelled' AS status,
        clock_timestamp() AS finished_at,
        %(error_class)s::text AS error_class,
        found.reason AS error_message,
        CASE WHEN found.id = ANY (%(unneeded)s::bigint[]) THEN @unneeded() END AS fingerprint,
        NULL AS result,
        NULL AS log,
        found.end_reason,
        found.cause_id,
        NULL AS cause_gate
),
buried AS (
    @move_to_history(finished)
    RETURNING id,
        tenant_id,
        status,
        @after_end(@has_failed(jobs_completed)) AS batch_id
)
SELECT requested.id,
    requested.tenant_id,
    requested.status
FROM requested
UNION ALL
SELECT buried.id,
    buried.tenant_id,
    buried.status
FROM buried
