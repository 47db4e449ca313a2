-- block_jobs: undo the claim of jobs that may not begin, and block them where they have to wait.
--
-- ids           bigint[]
-- fence_tokens  bigint[]  of the same length, as all that follow
-- gates         text[]    what each waits for, for held_by; null: nothing, it is pending again
-- costs         int[]     how much of a limit; null for something else
-- worker_id     text      who has claimed them
--
-- No claim meets a blocked job before it is unblocked. There may have been room just before it was
-- in line, so look at its gate afterwards: unblock_limits, unblock_groups.
--
-- Returns `id` of each. Missing are those whose lease is lost, that are cancelled or replaced, or
-- whose row somebody has locked: they have to be released like any other attempt.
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
        WHERE jobs_active.id = given.id
            AND jobs_active.fence_token = given.fence_token
            AND jobs_active.locked_by = %(worker_id)s::text
            AND jobs_active.status = 'running'
            AND NOT jobs_active.cancel_requested
            AND (jobs_active.meta ? 'former_key' AND jobs_active.started_at = jobs_active.locked_at) IS NOT TRUE
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
-- In case the worker dies before it has looked. Maintenance opens breakers itself.
noted AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT DISTINCT held.gate FROM held WHERE NOT starts_with(held.gate, 'breaker ')
)
UPDATE jobs_active
SET status = CASE WHEN held.gate IS NULL THEN 'pending' ELSE 'blocked' END::job_status,
    epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
    held_by = held.gate,
    held_cost = held.cost,
    attempt = jobs_active.attempt - 1,
    claims = jobs_active.claims - 1,
    started_at = nullif(jobs_active.started_at, jobs_active.locked_at),
    locked_by = NULL,
    locked_at = NULL,
    lease_expires = NULL,
    fence_token = NULL,
    progress = NULL,
    -- Changes nothing: see claim_jobs.
    priority = jobs_active.priority
FROM held
WHERE jobs_active.id = held.id
    AND jobs_active.status = 'running'
RETURNING jobs_active.id
