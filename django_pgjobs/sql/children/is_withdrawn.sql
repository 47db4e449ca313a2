-- is_withdrawn: find out whether a workflow must start no further step, although nobody has cancelled it yet.
--
-- id  bigint
--
-- That holds for a child that is to be cancelled, and for a job that was superseded along with its children.
--
-- Returns `is_withdrawn`.
-- Index   jobs_active_pkey, job_keys_pkey
SELECT CASE WHEN job.meta ? 'workflows' THEN @cancelled_with(job) END IS NOT NULL
    OR EXISTS @requests_of(job.id) AND NOT @is_debounced(job) AND @is_superseded(job) AS is_withdrawn
FROM jobs_active AS job
WHERE job.id = %(id)s::bigint
