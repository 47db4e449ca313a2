-- 0029_progress_baseline, backwards.

ALTER TABLE jobs_active DROP COLUMN baseline, DROP COLUMN baseline_at;
