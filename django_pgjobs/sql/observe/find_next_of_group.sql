-- find_next_of_group: find the job of a group whose turn it is.
--
-- gate  text  'group TENANT/KEY'
--
-- Returns `job_id`, or no row where the group is empty.
-- Index   jobs_active_pkey
SELECT next.job_id
FROM pgjobs_next_of_group(%(gate)s::text) AS next
