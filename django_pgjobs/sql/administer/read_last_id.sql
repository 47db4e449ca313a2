-- read_last_id: read the highest job id issued so far.
--
-- Returns `last_id`. No job enqueued before this statement has a higher id.
SELECT jobs_id.last_value AS last_id
FROM jobs_id
