-- 0016_unsynced_schedules, backwards.

ALTER TABLE job_workers DROP COLUMN schedule_owner, DROP COLUMN unsynced_schedules, DROP COLUMN unsynced_since;
