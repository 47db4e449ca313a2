-- find_unmet: find the jobs that their parents would cancel right after a redrive.
--
-- ids     bigint[]
-- manual  boolean   false for only the jobs that their parents have cancelled
--
-- Returns `id` of each, and `failed_id`: a parent, or a member of a parent batch, that had to succeed and
-- did not. It is null if that job has left the history, or if the job needed a failure.
-- Index   jobs_active_pkey, jobs_completed_pkey in every partition
WITH settled AS MATERIALIZED (
    SELECT edge.job_id AS id
    FROM job_dependencies AS edge
    WHERE edge.job_id = ANY (%(ids)s::bigint[])
    GROUP BY edge.job_id
    HAVING NOT bool_or(@is_awaited(edge.parent_id))
        AND (
            SELECT %(manual)s::boolean OR @is_cancelled_by_parents(job)
            FROM jobs_completed AS job
            WHERE job.id = edge.job_id
            LIMIT 1
        )
)
SELECT verdict.id,
    verdict.failed_id
FROM (
    @verdicts(ARRAY(SELECT settled.id FROM settled))
) AS verdict
WHERE verdict.reason IS NOT NULL
