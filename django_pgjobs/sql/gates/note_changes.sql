-- note_changes: record that some gates may have opened, for maintenance to look at.
--
-- gates  text[]
--
-- Returns nothing.
-- Locks   only the new rows.
INSERT INTO pgjobs_gate_changes (gate)
SELECT unnest(%(gates)s::text[])
