-- find_successors: find the jobs that have superseded some finished jobs, unless they have left the history.
--
-- ids           bigint[]
-- completed_at  timestamptz[]  from find_cancelled, to prune partitions
--
-- Returns `id` of each superseded job, and its `successor_id`.
-- Index   jobs_completed_pkey, jobs_active_pkey
SELECT superseded.id, superseded.cause_id AS successor_id
FROM unnest(%(ids)s::bigint[], %(completed_at)s::timestamptz[]) AS wanted (id, completed_at)
CROSS JOIN LATERAL (
    SELECT job.id, job.end_reason, job.cause_id
    FROM jobs_completed AS job
    WHERE job.id = wanted.id AND job.completed_at = wanted.completed_at
    LIMIT 1
) AS superseded
WHERE superseded.end_reason = @SUPERSEDED_END
    AND superseded.cause_id IS NOT NULL
    AND (@is_unfinished(superseded.cause_id) OR EXISTS (SELECT FROM @finished_jobs(ARRAY[superseded.cause_id])))
