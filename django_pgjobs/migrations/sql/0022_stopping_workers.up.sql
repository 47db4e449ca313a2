-- 0022_stopping_workers: record that a worker was told to stop, so that its jobs aren't blamed if it is killed.
--
-- Locks: ACCESS EXCLUSIVE on job_workers, for milliseconds.

ALTER TABLE job_workers ADD COLUMN is_stopping boolean NOT NULL DEFAULT false;
