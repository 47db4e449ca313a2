-- find_declaration: read the stored options of a job name.
--
-- job_name  text
--
-- Returns its row, if it has one.
-- Locks   nothing.
-- Index   pgjobs_declarations_pkey
SELECT job_name, queue_name, priority, max_attempts, payload_version, unique_for::text, unique_by, group_by, key_defaults::text
FROM pgjobs_declarations
WHERE job_name = %(job_name)s::text
