-- 0026_sealed_output: record that a piece of output is encrypted, and how much of the size limit it takes.
--
-- Locks: ACCESS EXCLUSIVE on pgjobs_output, for milliseconds.

ALTER TABLE pgjobs_output ADD COLUMN plain_length integer;
