-- list_cancelled_dependents: group the jobs that were cancelled because a parent job or batch did not succeed.
--
-- since  timestamptz  only jobs that finished after this time
-- most   int          read only this many of the latest cancelled jobs
--
-- Returns one row per job name and parent; see CancelledDependents for the columns.
-- Index   jobs_completed_unsuccessful, in every partition
WITH cancelled AS MATERIALIZED (
    SELECT job.id, job.job_name, @end_columns(job)
    FROM jobs_completed AS job
    WHERE job.status = 'cancelled'
        AND job.completed_at > %(since)s::timestamptz
    ORDER BY job.id DESC
    LIMIT %(most)s::integer
)
SELECT cancelled.job_name,
    @failed_parent(cancelled) AS parent_id,
    count(*)::integer AS jobs,
    (SELECT count(*) FROM cancelled) >= %(most)s::integer AS has_more,
    min(cancelled.id) AS job_id
FROM cancelled
WHERE @is_cancelled_by_parents(cancelled)
    AND NOT @is_unneeded(cancelled)
GROUP BY cancelled.job_name, parent_id
ORDER BY job_id
