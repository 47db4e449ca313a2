-- 0016_unsynced_schedules: workers report the schedules that differ between their code and the database.
--
-- Locks: ACCESS EXCLUSIVE on job_workers, for milliseconds.

ALTER TABLE job_workers
    -- The worker's codebase; null until it has compared the schedules.
    ADD COLUMN schedule_owner text,
    ADD COLUMN unsynced_schedules text[],
    -- Null while none differs.
    ADD COLUMN unsynced_since timestamptz;
