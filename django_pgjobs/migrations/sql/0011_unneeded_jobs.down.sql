-- 0011_unneeded_jobs, backwards.

ALTER TABLE job_dependencies DROP COLUMN fingerprint;
ALTER TABLE pgjobs_batch_outcomes DROP COLUMN fingerprint;
