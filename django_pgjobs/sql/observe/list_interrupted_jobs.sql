-- list_interrupted_jobs: group the jobs that workers keep requeuing without counting an attempt, as in a shutdown.
--
-- times   int  at least this often since the job last finished a step, saved a cursor or snoozed
-- walked  int  examine this many of the oldest jobs, and of those that are due next
--
-- Returns one row per job name; see InterruptedJobs for the columns.
-- Index   jobs_active_pkey, jobs_active_waiting
WITH examined AS MATERIALIZED (@oldest_and_next_jobs())
SELECT job.job_name,
    array_agg(job.id ORDER BY job.id) AS ids,
    (SELECT count(*) FROM examined) >= %(walked)s::integer AS has_more
FROM examined AS job
WHERE job.claims >= %(times)s::integer
    AND (SELECT (own.meta #>> '{outages,requeued}')::integer FROM jobs_active AS own WHERE own.id = job.id) >= %(times)s::integer
GROUP BY job.job_name
ORDER BY job.job_name
