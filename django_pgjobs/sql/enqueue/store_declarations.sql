-- store_declarations: store the options that the code declares for each job name.
--
-- declarations  jsonb  an array of rows of pgjobs_declarations
--
-- Other names keep their rows, because another codebase or release may declare them.
--
-- Returns nothing.
-- Locks   the rows that change, waiting, in the order of their names, until commit.
-- Index   pgjobs_declarations_pkey
INSERT INTO pgjobs_declarations (job_name, queue_name, priority, max_attempts, payload_version, unique_for, unique_by, group_by, key_defaults)
SELECT job_name, queue_name, priority, max_attempts, payload_version, unique_for, unique_by, group_by, key_defaults
FROM jsonb_populate_recordset(NULL::pgjobs_declarations, %(declarations)s::jsonb) AS given
WHERE NOT EXISTS (SELECT FROM pgjobs_declarations AS known WHERE known.job_name = given.job_name AND known = given)
ORDER BY job_name
ON CONFLICT (job_name) DO UPDATE
SET queue_name = excluded.queue_name,
    priority = excluded.priority,
    max_attempts = excluded.max_attempts,
    payload_version = excluded.payload_version,
    unique_for = excluded.unique_for,
    unique_by = excluded.unique_by,
    group_by = excluded.group_by,
    key_defaults = excluded.key_defaults
