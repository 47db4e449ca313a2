-- list_chain: list the dependencies among the jobs that are closest to a job, in both directions.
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
