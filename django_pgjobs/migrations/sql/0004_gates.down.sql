-- 0004_gates, backwards.

ALTER TABLE enqueue_quotas DROP COLUMN max_backlog, DROP COLUMN backlog, DROP COLUMN backlog_counted_at;
DROP FUNCTION pgjobs_reserved;
DROP TABLE pgjobs_reservations;
DROP TRIGGER job_places_debounced ON job_places;
DROP FUNCTION pgjobs_debounce_last;
DROP FUNCTION pgjobs_jobs_with_key;
DROP FUNCTION pgjobs_batch_has_reader;
DROP TABLE pgjobs_batch_outcomes;
DROP FUNCTION pgjobs_close_batch;
ALTER TABLE job_batches DROP COLUMN is_closed;
DROP FUNCTION pgjobs_next_of_group;
DROP FUNCTION pgjobs_after_end;
DROP FUNCTION pgjobs_gates_of;
DROP TABLE pgjobs_gate_changes;
