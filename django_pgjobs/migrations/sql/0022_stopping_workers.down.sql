-- Reverses 0022_stopping_workers.

ALTER TABLE job_workers DROP COLUMN is_stopping;
