-- 0018_progress_times: record when a job last advanced, which tells a long job from a hung one.
--
-- Locks: ACCESS EXCLUSIVE on job_cursors and jobs_active, for milliseconds.

ALTER TABLE job_cursors ADD COLUMN saved_at timestamptz;

-- When `current` in `progress` last changed. It can't be a key of `progress`, which older releases would reject.
ALTER TABLE jobs_active ADD COLUMN advanced_at timestamptz;
