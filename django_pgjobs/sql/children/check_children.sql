-- check_children: find out which of some jobs are to be cancelled with a workflow.
--
-- ids  bigint[]
--
-- Returns `id` and `workflow_id` of each.
-- Index   jobs_active_pkey, job_keys_pkey
SELECT wanted.id, child.workflow_id
FROM @few(%(ids)s::bigint[]) AS wanted (id)
CROSS JOIN LATERAL (
    SELECT @cancelled_with(job) AS workflow_id
    FROM jobs_active AS job
    WHERE job.id = wanted.id
        -- An event reports what has already happened.
        AND NOT starts_with(job.job_name, 'django_pgjobs.outbox.')
    LIMIT 1
) AS child
WHERE child.workflow_id IS NOT NULL
