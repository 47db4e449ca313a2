-- lock_descendants: lock the jobs that directly or transitively need the given jobs to succeed.
--
-- ids    bigint[]  jobs that are about to be cancelled
-- limit  int       at least 1
--
-- This lets a long chain be cancelled with two statements, instead of several per link.
--
-- Returns `id` of each in ascending order, which puts parents first; `needs`, the jobs that must succeed
-- for it to run; and `awaits`, its unfinished parents and the batches that it depends on.
-- Locks   jobs_active rows, SKIP LOCKED, until commit.
-- Index   jobs_active_pkey
WITH RECURSIVE behind AS (
    -- The subquery hides the array's length. The planner would multiply it until the cost triggers JIT.
    SELECT unnest((SELECT %(ids)s::bigint[])) AS id
    UNION
    SELECT child.id
    FROM behind
    CROSS JOIN LATERAL (
        SELECT edge.job_id AS id
        FROM job_dependencies AS edge
        WHERE edge.parent_id = behind.id
            AND edge.wants = 'success'
        LIMIT %(limit)s::integer
    ) AS child
),
locked AS MATERIALIZED (
    SELECT job.id
    FROM (
        SELECT behind.id FROM behind WHERE behind.id <> ALL (%(ids)s::bigint[]) LIMIT %(limit)s::integer
    ) AS wanted
    CROSS JOIN LATERAL (
        SELECT jobs_active.id
        FROM jobs_active
        WHERE jobs_active.id = wanted.id
            AND @is_parent_gate(jobs_active.held_by)
        FOR UPDATE SKIP LOCKED
    ) AS job
)
SELECT locked.id,
    ARRAY(
        SELECT edge.parent_id FROM job_dependencies AS edge WHERE edge.job_id = locked.id AND edge.wants = 'success'
    ) AS needs,
    ARRAY(
        SELECT edge.parent_id
        FROM job_dependencies AS edge
        WHERE edge.job_id = locked.id
            AND (edge.is_batch OR @is_unfinished(edge.parent_id))
    ) AS awaits
FROM locked
ORDER BY locked.id
