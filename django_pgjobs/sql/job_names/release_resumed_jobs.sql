-- release_resumed_jobs: unblock up to `limit` jobs that are blocked by a pause that has ended.
--
-- limit  int  at least 1
--
-- Returns `queue_name` of each.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_lines

-- Loose index scan: one probe per pause, however many jobs it blocks.
WITH RECURSIVE lines AS (
    SELECT @PAUSE_GATE COLLATE "C" AS gate
    UNION ALL
    SELECT next.held_by
    FROM lines
    CROSS JOIN LATERAL @next_value_if(jobs_active, held_by, lines.gate, jobs_active.held_by < @end_of_gates(@PAUSE_GATE)) AS next
),
picked AS MATERIALIZED (
    SELECT job.ctid
    FROM lines
    CROSS JOIN LATERAL (
        SELECT jobs_active.ctid
        FROM jobs_active
        WHERE jobs_active.held_by = lines.gate
        ORDER BY jobs_active.tenant_id, jobs_active.claim_order, jobs_active.id
        LIMIT %(limit)s::integer
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
    WHERE lines.gate <> ALL (ARRAY(SELECT @PAUSE_GATE || pause.job_name FROM pgjobs_job_pauses AS pause))
    LIMIT %(limit)s::integer
)
UPDATE jobs_active
SET @unblock()
WHERE jobs_active.ctid = ANY (ARRAY(SELECT picked.ctid FROM picked))
    AND jobs_active.locked_at IS NULL
RETURNING jobs_active.queue_name
