-- schedule_sweeps: have maintenance look for late children after a delay, and when each of some attempts has ended.
--
-- ids    bigint[]  running jobs
-- delay  interval
--
-- Returns nothing.
-- Locks   only the new rows.
INSERT INTO job_keys (@key_columns())
SELECT 0, @sweep_name(), gen_random_uuid(), job.id,
    statement_timestamp() + %(delay)s::interval, statement_timestamp() + interval '1 year'
FROM unnest(%(ids)s::bigint[] || 0::bigint) AS job (id)
