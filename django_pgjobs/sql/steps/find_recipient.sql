-- find_recipient: find the unfinished job that a message is for.
--
-- job_id  bigint
--
-- Returns its `job_name` and `tenant_id`, or no row.
-- Index   jobs_active_pkey
SELECT jobs_active.job_name,
    jobs_active.tenant_id
FROM jobs_active
WHERE jobs_active.id = %(job_id)s::bigint
