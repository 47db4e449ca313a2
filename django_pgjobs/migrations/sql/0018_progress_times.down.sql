-- 0018_progress_times, backwards.

ALTER TABLE job_cursors DROP COLUMN saved_at;
ALTER TABLE jobs_active DROP COLUMN advanced_at;
