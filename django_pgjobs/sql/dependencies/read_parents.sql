-- read_parents: read the outcomes and results of a job's parents.
--
-- job_id  bigint
--
-- A batch contributes the members that were needed, from the history or from their saved outcomes.
--
-- Returns `id`, `name`, `status`, `result` (JSON text or null) and `error` of each, in any order.
-- The status is null if a job is no longer in the history and its outcome was not saved.
-- Index   jobs_completed_pkey, jobs_completed_batch, in every partition
SELECT parent.id,
    parent.name,
    parent.status,
    parent.result,
    parent.error
FROM job_dependencies
CROSS JOIN LATERAL (
    SELECT job_dependencies.parent_id AS id,
        coalesce(ended.job_name, '') AS name,
        coalesce(ended.status, job_dependencies.status) AS status,
        coalesce(ended.result, job_dependencies.result)::text AS result,
        ended.error_message AS error
    FROM (SELECT) AS one
    LEFT JOIN jobs_completed AS ended ON ended.id = job_dependencies.parent_id
    WHERE NOT job_dependencies.is_batch
    UNION ALL
    SELECT kept.job_id,
        kept.job_name,
        kept.status,
        kept.result::text,
        NULL
    FROM pgjobs_batch_outcomes AS kept
    WHERE kept.batch_id = job_dependencies.parent_id
        AND NOT @is_unneeded(kept)
    UNION ALL
    SELECT member.id,
        member.job_name,
        member.status,
        member.result::text,
        member.error_message
    FROM jobs_completed AS member
    WHERE member.batch_id = job_dependencies.parent_id
        AND job_dependencies.is_batch
        AND NOT @is_unneeded(member)
) AS parent
WHERE job_dependencies.job_id = %(job_id)s::bigint
