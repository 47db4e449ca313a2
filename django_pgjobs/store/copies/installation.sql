-- observe/identify_tables: read a value that distinguishes the job tables from a copy that was restored from a dump.
--
-- Returns `identity`, made of the ids of the database and jobs_active, and the server's start time.
SELECT concat_ws(
    '/', pg_database.oid, 'jobs_active'::regclass::oid,
    extract(epoch FROM pg_postmaster_start_time())
) AS identity
FROM pg_database
WHERE pg_database.datname = current_database()
