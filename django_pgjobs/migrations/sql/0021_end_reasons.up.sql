-- 0021_end_reasons: record why a job ended and what caused that, so that no message has to be parsed.
--
-- Existing rows keep nulls, as do those that earlier releases write.
--
-- Locks: ACCESS EXCLUSIVE on jobs_active, and on jobs_completed and its partitions, for milliseconds.

ALTER TABLE jobs_active ADD COLUMN cancel_end_reason text, ADD COLUMN cancel_cause_id bigint;

ALTER TABLE jobs_completed ADD COLUMN end_reason text, ADD COLUMN cause_id bigint, ADD COLUMN cause_gate text;
