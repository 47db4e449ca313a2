-- 0011_unneeded_jobs: save a job's fingerprint with its status, when the job leaves the history.
--
-- The fingerprint tells a fallback that was not needed from a job that failed.
--
-- Locks: ACCESS EXCLUSIVE on both tables, for milliseconds.

ALTER TABLE job_dependencies ADD COLUMN fingerprint text;
ALTER TABLE pgjobs_batch_outcomes ADD COLUMN fingerprint text;

-- The dependents of a superseded job wait for its successor, which is newer than they are.
ALTER TABLE job_dependencies DROP CONSTRAINT job_dependencies_order;
