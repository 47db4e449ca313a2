-- list_payload_files: find the files that the arguments of the next batch of jobs refer to.
--
-- after_id  bigint  the last id that was examined
-- limit     int     jobs to examine
--
-- Reads both tables in one snapshot, so that a job that finishes or is redriven meanwhile is not missed.
--
-- Returns one row: the `names` of the files, and the `last_id` examined, null at the end of the tables.
--         A batch that isn't full is the end: on a busy site, none is ever empty.
-- Locks   nothing.
-- Index   jobs_active_pkey, jobs_completed_pkey, in every partition
WITH jobs AS MATERIALIZED (
    (SELECT id, payload FROM jobs_active WHERE id > %(after_id)s::bigint ORDER BY id LIMIT %(limit)s::integer)
    UNION ALL
    (SELECT id, payload FROM jobs_completed WHERE id > %(after_id)s::bigint ORDER BY id LIMIT %(limit)s::integer)
    ORDER BY id
    LIMIT %(limit)s::integer
)
SELECT ARRAY(SELECT jsonb_path_query(payload, '$.*."$file"[0]') #>> '{}' FROM jobs) AS names,
    (SELECT max(id) FROM jobs HAVING count(*) = %(limit)s::integer) AS last_id
