-- complete_jobs: record successful attempts, and move their jobs to the history.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  one per id
-- results       jsonb[]   the handlers' results; a null or missing element means none
-- logs          text[]    the captured logs; a null or missing element means none
-- overriding    bigint[]  the fencing tokens of the successes that override a cancellation; null for none
-- worker_id     text
-- now           timestamptz  null for the server's clock; only tests pass a value
--
-- Only the owner of a running attempt can move its job. If cancellation was requested in the meantime,
-- the job is left to end_attempts, unless it is too late for that. A superseded job never overrides its
-- cancellation, because its dependents are to wait for its successor.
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
            unordered.log
        FROM unnest(
            %(ids)s::bigint[],
            %(fence_tokens)s::bigint[],
            %(results)s::jsonb[],
            %(logs)s::text[]
        ) AS unordered (id, fence_token, result, log)
        ORDER BY unordered.id
    ) AS given
    WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
        AND (
            NOT jobs_active.cancel_requested
            OR @is_success_irrevocable(jobs_active)
            OR jobs_active.fence_token = ANY (%(overriding)s::bigint[]) AND NOT @is_superseded(jobs_active)
        )
    RETURNING @kept_columns(jobs_active),
        'completed' AS status,
        coalesce(%(now)s::timestamptz, clock_timestamp()) AS finished_at,
        NULL AS error_class,
        NULL AS error_message,
        NULL AS fingerprint,
        given.result,
        given.log,
        NULL AS end_reason,
        NULL AS cause_id,
        NULL AS cause_gate
)
@move_to_history(finished)
RETURNING id,
    status,
    @after_end(true) AS batch_id
