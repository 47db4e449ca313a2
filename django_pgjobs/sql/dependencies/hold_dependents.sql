-- hold_dependents: block the jobs that a failure has let go on their parent again, now that it is redriven.
--
-- ids  bigint[]  jobs that this transaction has redriven
--
-- These are after_failed and after_ended jobs and batch callbacks that are not under way. Those that are
-- still blocked on a parent are locked too, because other sessions see the failure until the commit.
--
-- Returns each `gate` to check after the commit: where the jobs wait now, where they waited, and their groups.
-- Locks   jobs_active rows, SKIP LOCKED, and the job_places rows of jobs that lose their turn, until commit.
-- Index   jobs_active_pkey
WITH parents AS MATERIALIZED (
    SELECT DISTINCT parent.id
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    CROSS JOIN LATERAL (
        VALUES (given.id), ((SELECT jobs_active.batch_id FROM jobs_active WHERE jobs_active.id = given.id))
    ) AS parent (id)
),
edges AS MATERIALIZED (
    SELECT edge.job_id,
        max(@parent_gate(edge)) AS gate
    FROM job_dependencies AS edge
    WHERE edge.parent_id = ANY (ARRAY(SELECT parents.id FROM parents))
        AND edge.wants <> 'success'
        AND NOT @is_hook(edge)
    GROUP BY edge.job_id
),
found AS MATERIALIZED (
    SELECT job.id,
        job.held_by,
        job.group_gate,
        edges.gate
    FROM edges
    CROSS JOIN LATERAL (
        SELECT jobs_active.id,
            jobs_active.held_by,
            @group_gate(jobs_active.tenant_id, jobs_active.group_key) AS group_gate
        FROM jobs_active
        WHERE jobs_active.id = edges.job_id
            AND NOT @is_under_way(jobs_active)
        FOR NO KEY UPDATE SKIP LOCKED
    ) AS job
),
held AS (
    UPDATE jobs_active
    SET status = 'blocked',
        held_by = found.gate,
        is_probe = false,
        -- A deliberate no-op: see mark_running.
        priority = jobs_active.priority
    FROM found
    WHERE jobs_active.id = ANY (ARRAY(SELECT found.id FROM found))
        AND jobs_active.id = found.id
),
passed_over AS (
    UPDATE job_places
    SET place = -job_places.place
    FROM found
    WHERE job_places.gate = found.group_gate
        AND job_places.job_id = found.id
        AND job_places.place < 0
)
SELECT DISTINCT changed.gate
FROM found
CROSS JOIN LATERAL (VALUES (found.gate), (found.held_by), (found.group_gate)) AS changed (gate)
WHERE changed.gate IS NOT NULL
