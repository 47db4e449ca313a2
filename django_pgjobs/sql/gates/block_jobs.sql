-- block_jobs: undo the claims of jobs that may not start, and block them at their gates.
--
-- ids           bigint[]  all arrays have one element per job
-- fence_tokens  bigint[]
-- gates         text[]    stored in held_by; null makes the job pending again
-- costs         int[]     the permits needed from a limit; null for other gates
-- worker_id     text      the worker that claimed the jobs
--
-- Claims do not see a blocked job until it is unblocked. The gate may have opened just before the job
-- was blocked, so the caller must check it afterward with unblock_limits or unblock_groups.
--
-- Returns `id` of each job updated. A job is missing if its lease is lost, it was cancelled,
-- or another session has locked its row. The caller must release those like any other attempt.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH held AS MATERIALIZED (
    SELECT job.id,
        given.gate,
        given.cost
    FROM unnest(
        %(ids)s::bigint[],
        %(fence_tokens)s::bigint[],
        %(gates)s::text[],
        %(costs)s::integer[]
    ) AS given (id, fence_token, gate, cost)
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE @is_owned_by(jobs_active, given, %(worker_id)s::text)
            AND NOT jobs_active.cancel_requested
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
-- In case the worker dies before it checks the gate. Maintenance unblocks at breakers and pauses anyway.
noted AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT DISTINCT held.gate FROM held WHERE @gate_prefix(held.gate) NOT IN (@BREAKER_GATE, @PAUSE_GATE)
)
UPDATE jobs_active
SET status = CASE WHEN held.gate IS NULL THEN 'pending' ELSE 'blocked' END::job_status,
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
    held_by = held.gate,
    held_cost = held.cost,
    -- Or it would pass its breaker whenever the pause ends.
    is_probe = jobs_active.is_probe AND NOT starts_with(coalesce(held.gate, ''), @PAUSE_GATE),
    attempt = greatest(jobs_active.attempt - 1, 0),
    claims = jobs_active.claims - 1,
    started_at = nullif(jobs_active.started_at, jobs_active.locked_at),
    @clear_lease(),
    -- A deliberate no-op: see mark_running.
    priority = jobs_active.priority
FROM held
WHERE @has_id(jobs_active, held.id)
    AND jobs_active.status = 'running'
RETURNING jobs_active.id
