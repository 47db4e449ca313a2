-- 0011_unneeded_jobs, backwards.

ALTER TABLE job_dependencies DROP COLUMN fingerprint;
ALTER TABLE pgjobs_batch_outcomes DROP COLUMN fingerprint;
ALTER TABLE job_dependencies ADD CONSTRAINT job_dependencies_order CHECK (parent_id < job_id) NOT VALID;
