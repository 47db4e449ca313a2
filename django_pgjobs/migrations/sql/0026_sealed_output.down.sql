-- Reverses 0026_sealed_output.

ALTER TABLE pgjobs_output DROP COLUMN plain_length;
