-- lock_followers: lock the waiting jobs that a job's success would let run, and its next run.
--
-- id  bigint  a running job, which the caller has locked
--
-- Returns `id` of each.
-- Locks   their rows, waiting, in ascending id order, until commit. See find_row_locked_jobs.
-- Index   jobs_active_pkey, job_dependencies_parent
SELECT follower.id
FROM jobs_active AS follower
WHERE follower.id = ANY ((SELECT @followers_of(job) FROM jobs_active AS job WHERE job.id = %(id)s::bigint)::bigint[])
ORDER BY follower.id
FOR UPDATE
