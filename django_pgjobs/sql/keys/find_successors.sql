-- find_successors: find the jobs that have superseded some cancelled jobs, unless they have left the history.
--
-- ids           bigint[]
-- completed_at  timestamptz[]  from find_cancelled, to prune partitions
--
-- Returns `id` of each superseded job, and its `successor_id`.
-- Index   jobs_completed_pkey, jobs_active_pkey
SELECT superseded.id, superseded.cause_id AS successor_id
FROM jobs_completed AS superseded
WHERE superseded.id = ANY (%(ids)s::bigint[])
    AND superseded.completed_at = ANY (%(completed_at)s::timestamptz[])
    AND superseded.end_reason = 'superseded'
    AND superseded.cause_id IS NOT NULL
    AND (@is_unfinished(superseded.cause_id) OR EXISTS (SELECT FROM @finished_jobs(ARRAY[superseded.cause_id])))
