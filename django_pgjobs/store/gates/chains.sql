-- dependencies/list_chain: list the dependencies among the jobs that are closest to a job, in both directions.
--
-- job_id  bigint
-- limit   int     the most jobs, including this one
--
-- Returns `job_id`, `parent_id` and `is_batch` (whether the parent is a batch) of each dependency.
-- Index   job_dependencies_pkey, job_dependencies_parent

-- Breadth first. A recursive query only runs as far as its rows are read, so the limit below ends it.
WITH RECURSIVE reached (id) AS (
    SELECT %(job_id)s::bigint
    UNION
    SELECT neighbor.id
    FROM reached
    CROSS JOIN LATERAL (
        (
            SELECT job_dependencies.parent_id AS id
            FROM job_dependencies
            WHERE job_dependencies.job_id = reached.id
            LIMIT %(limit)s::integer
        )
        UNION ALL
        (
            SELECT job_dependencies.job_id
            FROM job_dependencies
            WHERE job_dependencies.parent_id = reached.id
            LIMIT %(limit)s::integer
        )
    ) AS neighbor
),
closest AS MATERIALIZED (
    SELECT reached.id
    FROM reached
    LIMIT %(limit)s::integer
)
SELECT link.job_id,
    link.parent_id,
    link.is_batch
FROM closest AS child
CROSS JOIN closest AS parent
CROSS JOIN LATERAL (
    SELECT job_dependencies.job_id,
        job_dependencies.parent_id,
        job_dependencies.is_batch
    FROM job_dependencies
    WHERE job_dependencies.job_id = child.id
        AND job_dependencies.parent_id = parent.id
    LIMIT 1
) AS link


-- dependencies/list_affected: list the jobs that wait for the given ones, and what a failure of those would mean for them.
--
-- ids    bigint[]  unfinished jobs
-- limit  int       at least 1
--
-- Returns `id` and `is_cancelled` (otherwise it continues without them) of each, the nearest first. A job may have both rows.
-- Index   jobs_active_pkey, job_dependencies_parent, pgjobs_steps_awaited
WITH RECURSIVE reached AS (
    SELECT given.id, true AS is_cancelled
    FROM unnest(%(ids)s::bigint[]) AS given (id)
    -- The dependents of a superseded job go to its successor.
    WHERE (SELECT job.started_at IS NOT NULL AND @is_superseded(job) FROM jobs_active AS job WHERE job.id = given.id) IS NOT TRUE
    UNION
    SELECT next.id, next.is_cancelled
    FROM reached
    CROSS JOIN LATERAL (
        -- A batch fails with any of its members.
        SELECT job.batch_id, true FROM jobs_active AS job WHERE job.id = reached.id AND @is_member(job)
        UNION ALL
        SELECT edge.job_id, edge.wants = 'success'
        FROM job_dependencies AS edge
        WHERE edge.parent_id = reached.id
            AND (SELECT @is_parent_gate(job.held_by) FROM jobs_active AS job WHERE job.id = edge.job_id)
        UNION ALL
        SELECT step.job_id, false FROM pgjobs_steps AS step WHERE step.awaited_id = reached.id AND step.finished_at IS NULL
        -- The statement can't return more rows than this. Without the limit and without statistics, the planner would
        -- expect enough rows to start the JIT compiler.
        LIMIT (SELECT %(limit)s::integer + cardinality(%(ids)s::bigint[]) + 1)
    ) AS next (id, is_cancelled)
    WHERE reached.is_cancelled
)
SELECT reached.id,
    reached.is_cancelled
FROM reached
WHERE reached.id NOT IN (SELECT unnest(%(ids)s::bigint[]))
    AND @is_unfinished(reached.id)
LIMIT %(limit)s::integer
