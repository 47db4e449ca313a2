-- list_relatives: list what a job waits for, or has waited for, and the jobs that wait for it.
--
-- job_id  bigint
-- limit   int     of each kind
--
-- Returns `id`, `is_batch`, `is_parent` and `wants` (how the parent has to end) of each.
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
