-- resolve_dependents: unblock the dependents of jobs and batches that have finished.
--
-- gates      text[]    'job ID' or 'batch ID', without duplicates
-- ids        bigint[]  the id in each gate
-- is_locked  boolean   begin_cancellations has succeeded, so no redrive is undoing a failure
--
-- A job is blocked on one parent at a time, starting with the newest. When that one finishes, the job moves
-- to another unfinished parent. When all have finished with the required outcomes, it is unblocked. Like
-- unblock_limits, this is a hint. It is a single statement so that everything is evaluated in one snapshot,
-- because a parent may be redriven at any time.
--
-- A parent's outcome is in the history, where a lookup probes every partition. So it is read only once,
-- however many dependents there are.
--
-- Returns `id` of up to 500 blocked jobs, each with `queue_name` (it was unblocked), `gate` (it is now blocked
-- there) or `reason` (its condition is not met, and the caller must cancel it). If all three are null, the
-- job is scheduled for later, or it runs because of a failure and stays blocked unless is_locked. `needs_lock`
-- is true for such a job, and for one with a reason.
-- Locks   jobs_active and job_batches rows, SKIP LOCKED, until commit.
-- Index   jobs_active_lines, jobs_active_batch, jobs_completed_pkey, jobs_completed_batch
WITH hint AS MATERIALIZED (
    SELECT set_config('synchronous_commit', 'off', true)
),
-- CASE fixes the evaluation order: a batch is closed only if it has dependents and no unfinished member.
ended AS MATERIALIZED (
    SELECT named.gate
    FROM hint
    CROSS JOIN unnest(
        %(gates)s::text[],
        %(ids)s::bigint[]
    ) AS named (gate, id)
    WHERE CASE
        WHEN starts_with(named.gate, @JOB_GATE)
            THEN (SELECT parent.id FROM jobs_active AS parent WHERE parent.id = named.id) IS NULL
        WHEN (SELECT member.id FROM jobs_active AS member WHERE member.batch_id = named.id ORDER BY member.id LIMIT 1) IS NOT NULL
            THEN false
        WHEN (SELECT job.id FROM jobs_active AS job WHERE job.held_by = named.gate ORDER BY job.tenant_id LIMIT 1) IS NULL
            THEN false
        ELSE pgjobs_close_batch(named.id)
    END
),
waiting AS MATERIALIZED (
    SELECT job.id
    FROM ended
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.held_by = ended.gate
        LIMIT 500
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
    LIMIT 500
),
next AS MATERIALIZED (
    SELECT waiting.id,
        unfinished.gate
    FROM waiting
    LEFT JOIN LATERAL (
        SELECT @parent_gate(edge) AS gate
        FROM job_dependencies AS edge
        WHERE edge.job_id = waiting.id
            AND CASE
                WHEN NOT edge.is_batch
                    THEN (SELECT parent.id FROM jobs_active AS parent WHERE parent.id = edge.parent_id) IS NOT NULL
                WHEN @BATCH_GATE || edge.parent_id IN (SELECT ended.gate FROM ended) THEN false
                WHEN (SELECT member.id FROM jobs_active AS member WHERE member.batch_id = edge.parent_id ORDER BY member.id LIMIT 1) IS NOT NULL
                    THEN true
                ELSE NOT pgjobs_close_batch(edge.parent_id)
            END
        ORDER BY edge.parent_id DESC
        LIMIT 1
    ) AS unfinished ON true
),
edges AS MATERIALIZED (
    SELECT job_dependencies.job_id,
        job_dependencies.parent_id,
        job_dependencies.is_batch,
        job_dependencies.wants,
        job_dependencies.status
    FROM next
    JOIN job_dependencies ON job_dependencies.job_id = next.id
    WHERE next.gate IS NULL
        AND job_dependencies.wants <> 'end'
),
parents AS MATERIALIZED (
    SELECT named.parent_id,
        CASE
            -- A parent that cannot be found counts as failed. A batch has failed if any member has.
            WHEN named.is_batch THEN coalesce(
                (
                    SELECT jobs_completed.status
                    FROM jobs_completed
                    WHERE jobs_completed.batch_id = named.parent_id
                        AND jobs_completed.status > 'completed'
                    LIMIT 1
                ),
                (
                    SELECT kept.status
                    FROM pgjobs_batch_outcomes AS kept
                    WHERE kept.batch_id = named.parent_id
                        AND kept.status > 'completed'
                    LIMIT 1
                ),
                (
                    SELECT 'cancelled'::job_status
                    FROM job_batches
                    WHERE job_batches.id = named.parent_id
                        AND job_batches.purged > 0
                ),
                'completed'
            )
            ELSE coalesce(
                (
                    SELECT jobs_completed.status
                    FROM jobs_completed
                    WHERE jobs_completed.id = named.parent_id
                    LIMIT 1
                ),
                'dead'
            )
        END AS status
    FROM (
        SELECT DISTINCT edges.parent_id,
            edges.is_batch
        FROM edges
        WHERE edges.status IS NULL
    ) AS named
),
unwanted AS MATERIALIZED (
    SELECT judged.job_id AS id,
        coalesce('Not run, because ' || judged.missed || ' did not succeed.', 'Not run, because nothing failed.') AS reason
    FROM (
        SELECT edges.job_id,
            min(@parent_gate(edges))
                FILTER (WHERE edges.wants = 'success' AND coalesce(edges.status, parents.status) > 'completed') AS missed,
            bool_or(coalesce(edges.status, parents.status) > 'completed') FILTER (WHERE edges.wants = 'failure') AS has_failed
        FROM edges
        LEFT JOIN parents ON parents.parent_id = edges.parent_id
        GROUP BY edges.job_id
    ) AS judged
    WHERE judged.missed IS NOT NULL
        OR NOT judged.has_failed
),
-- A hook is exempt: its dependency stores the end that it belongs to.
deferred AS MATERIALIZED (
    SELECT DISTINCT edges.job_id AS id
    FROM edges
    WHERE NOT %(is_locked)s::boolean
        AND edges.wants = 'failure'
        AND edges.status IS NULL
        AND edges.job_id NOT IN (SELECT unwanted.id FROM unwanted)
),
sent AS (
    UPDATE jobs_active
    SET status = CASE
            WHEN next.gate IS NOT NULL THEN 'blocked'
            WHEN jobs_active.scheduled_at > clock_timestamp() THEN 'scheduled'
            ELSE 'pending'
        END::job_status,
        epoch = (SELECT jobs_epoch.last_value FROM jobs_epoch),
        held_by = next.gate,
        -- A deliberate no-op: see claim_jobs.
        priority = jobs_active.priority
    FROM next
    WHERE jobs_active.id = next.id
        AND jobs_active.status = 'blocked'
        AND next.id NOT IN (SELECT unwanted.id FROM unwanted)
        AND next.id NOT IN (SELECT deferred.id FROM deferred)
    RETURNING jobs_active.id,
        jobs_active.status,
        jobs_active.queue_name,
        jobs_active.held_by
),
-- The next parent must be marked (see watch_jobs). Record its gate in case the caller fails to do that.
noted AS (
    INSERT INTO pgjobs_gate_changes (gate)
    SELECT DISTINCT sent.held_by FROM sent WHERE sent.held_by IS NOT NULL
)
SELECT sent.id,
    CASE WHEN sent.status = 'pending' THEN sent.queue_name END AS queue_name,
    sent.held_by AS gate,
    NULL AS reason,
    false AS needs_lock
FROM sent
UNION ALL
SELECT unwanted.id,
    NULL,
    NULL,
    unwanted.reason,
    true
FROM unwanted
UNION ALL
SELECT deferred.id,
    NULL,
    NULL,
    NULL,
    true
FROM deferred
