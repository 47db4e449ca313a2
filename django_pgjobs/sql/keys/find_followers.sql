-- find_followers: find out which of some jobs wait for any of some others, directly or not.
--
-- ids         bigint[]
-- parent_ids  bigint[]
--
-- Returns `id` of each.
-- Index   job_dependencies_pkey, jobs_active_pkey
WITH RECURSIVE awaited (id, parent_id) AS (
    SELECT wanted.id, wanted.id FROM @few(%(ids)s::bigint[]) AS wanted (id)
    UNION
    SELECT awaited.id, parent.id
    FROM awaited
    CROSS JOIN LATERAL @few(
        ARRAY(SELECT edge.parent_id FROM job_dependencies AS edge WHERE edge.job_id = awaited.parent_id AND @is_unfinished(edge.job_id))
        -- The limit only lowers the estimate, as in few.
        || ARRAY(SELECT member.id
            FROM jobs_active AS member WHERE member.batch_id = awaited.parent_id ORDER BY member.id LIMIT (SELECT NULL::bigint))
    ) AS parent (id)
)
SELECT DISTINCT awaited.id
FROM awaited
WHERE awaited.parent_id = ANY (%(parent_ids)s::bigint[])
