-- advance_sequences: move each sequence past the values that rows already use.
--
-- Needed after rows were copied without their sequences. Otherwise it changes nothing.
--
-- Returns `name` of each sequence that was moved.
SELECT pgjobs_advance_sequences() AS name
