-- read_parents: read the outcomes and results of a job's parents.
--
-- job_id  bigint
--
-- A batch contributes the members that were needed, from the history or from their saved outcomes.
--
-- Returns `id`, `name`, `status`, `result` (JSON text or null) and `error` of each, in any order.
-- The status is null if a job is no longer in the history and its outcome was not saved.
-- Index   jobs_completed_pkey; jobs_completed_batch in every partition
WITH edges AS MATERIALIZED (
    SELECT parent_id, is_batch, status, result FROM job_dependencies WHERE job_id = %(job_id)s::bigint
)
SELECT edge.parent_id AS id,
    coalesce(ended.job_name, '') AS name,
    coalesce(ended.status, edge.status) AS status,
    coalesce(ended.result, edge.result)::text AS result,
    ended.error_message AS error
FROM (SELECT parent_id, status, result FROM edges WHERE NOT is_batch) AS edge
-- Unlike LEFT JOIN, this is never a nested loop, which would be quadratic in the number of parents.
FULL JOIN @finished_rows(ARRAY(SELECT parent_id FROM edges WHERE NOT is_batch)) AS ended ON ended.id = edge.parent_id
UNION ALL
SELECT outcome.id, outcome.job_name, outcome.status, outcome.result::text, outcome.error_message
FROM edges
CROSS JOIN LATERAL (
    @member_outcomes(edges.parent_id)
) AS outcome
WHERE edges.is_batch
    AND outcome.is_reported
