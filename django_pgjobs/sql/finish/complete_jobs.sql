-- complete_jobs: record successful attempts, and move their jobs to the history.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- results       jsonb[]   the handlers' results; a null or missing element means none
-- logs          text[]    the captured logs; a null or missing element means none
-- successors    bigint[]  the jobs that have taken over their dependents; a null or missing element means none
-- is_settled    boolean   the caller has locked the jobs, and dealt with their dependents
-- worker_id     text
-- now           timestamptz  null for the server's clock; only tests pass a value
--
-- Only the owner of a running attempt can move its job. One that was cancelled or replaced in the meantime
-- is left to lock_overtaken, because its success must not release its dependents.
--
-- Returns `id`, `status` (completed) and `batch_id` (null if it cannot have dependents)
-- of each job that was moved. For the others, see resolve_attempts.
-- Locks   the jobs' rows, waiting, in ascending id order if the plan preserves it.
-- Index   jobs_active_pkey
WITH finished AS (
    DELETE FROM jobs_active
    USING (
        SELECT unordered.id,
            unordered.fence_token,
            unordered.result,
            unordered.log,
            unordered.successor_id
        FROM unnest(
            %(ids)s::bigint[],
            %(fence_tokens)s::bigint[],
            %(results)s::jsonb[],
            %(logs)s::text[],
            %(successors)s::bigint[]
        ) AS unordered (id, fence_token, result, log, successor_id)
        ORDER BY unordered.id
    ) AS given
    WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
        AND (%(is_settled)s::boolean OR NOT jobs_active.cancel_requested AND @replacement_of(jobs_active) IS NULL)
    RETURNING @kept_columns(jobs_active),
        'completed' AS status,
        coalesce(%(now)s::timestamptz, clock_timestamp()) AS finished_at,
        NULL AS error_class,
        NULL AS error_message,
        CASE WHEN given.successor_id IS NOT NULL THEN @unneeded() END AS fingerprint,
        given.result,
        given.log,
        CASE WHEN given.successor_id IS NOT NULL THEN @SUPERSEDED_END END AS end_reason,
        given.successor_id AS cause_id,
        NULL AS cause_gate
)
@move_to_history(finished)
RETURNING id,
    status,
    @after_end(true) AS batch_id
