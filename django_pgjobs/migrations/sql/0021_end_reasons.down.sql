-- Reverses 0021_end_reasons. The error messages still say why each job ended.

ALTER TABLE jobs_active DROP COLUMN cancel_end_reason, DROP COLUMN cancel_cause_id;

ALTER TABLE jobs_completed DROP COLUMN end_reason, DROP COLUMN cause_id, DROP COLUMN cause_gate;
