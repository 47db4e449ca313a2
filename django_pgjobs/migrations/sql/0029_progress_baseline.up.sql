-- 0029_progress_baseline: record where an attempt's progress began, to estimate the time left of a resumed job.
--
-- Locks: ACCESS EXCLUSIVE on jobs_active, for milliseconds.

ALTER TABLE jobs_active ADD COLUMN baseline double precision, ADD COLUMN baseline_at timestamptz;
