-- find_next_of_group: find the job that is first in a group.
--
-- gate  text  'group TENANT/KEY'
--
-- Returns `job_id`, or no row if the group is empty.
-- Index   jobs_active_pkey
SELECT next.job_id
FROM pgjobs_next_of_group(%(gate)s::text) AS next
