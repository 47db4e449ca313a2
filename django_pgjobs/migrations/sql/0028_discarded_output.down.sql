-- Reverses 0028_discarded_output.

ALTER TABLE pgjobs_output DROP COLUMN is_discard;
