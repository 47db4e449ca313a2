-- list_parent_ids: list the jobs and batches that some jobs depend on.
--
-- ids  bigint[]
--
-- Returns `parent_id` of each.
-- Index   job_dependencies_pkey
SELECT DISTINCT edge.parent_id
FROM job_dependencies AS edge
WHERE edge.job_id = ANY (%(ids)s::bigint[])
