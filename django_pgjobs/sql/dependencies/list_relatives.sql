-- list_relatives: list the parents of a job, finished or not, and its dependents.
--
-- job_id  bigint
-- limit   int     applies to parents and dependents separately
--
-- Returns `id`, `is_batch`, `is_parent` and `wants` (the required outcome of the parent) of each.
-- Index   job_dependencies_pkey, job_dependencies_parent
SELECT relative.id,
    relative.is_batch,
    relative.is_parent,
    relative.wants
FROM (
    (
        SELECT job_dependencies.parent_id AS id,
            job_dependencies.is_batch,
            true AS is_parent,
            job_dependencies.wants
        FROM job_dependencies
        WHERE job_dependencies.job_id = %(job_id)s::bigint
        ORDER BY job_dependencies.parent_id
        LIMIT %(limit)s::integer
    )
    UNION ALL
    (
        SELECT job_dependencies.job_id AS id,
            false AS is_batch,
            false AS is_parent,
            job_dependencies.wants
        FROM job_dependencies
        WHERE job_dependencies.parent_id = %(job_id)s::bigint
        LIMIT %(limit)s::integer
    )
) AS relative
