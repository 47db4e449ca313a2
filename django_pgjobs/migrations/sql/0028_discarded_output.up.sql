-- 0028_discarded_output: tell readers that a handler has discarded some of its output.
--
-- Locks: ACCESS EXCLUSIVE on pgjobs_output, for milliseconds.

ALTER TABLE pgjobs_output ADD COLUMN is_discard boolean;
