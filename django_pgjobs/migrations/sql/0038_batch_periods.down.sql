-- Reverses 0038_batch_periods.

DROP TRIGGER jobs_completed_member_ended ON jobs_completed;
DROP FUNCTION pgjobs_member_ended();
DROP FUNCTION pgjobs_last_ending(bigint, integer, integer);
ALTER TABLE job_batches DROP COLUMN is_chronological;
