-- record_changes: record that gates may have opened, for the maintenance process to check.
--
-- gates  text[]
--
-- Returns nothing.
-- Locks   only the new rows.
INSERT INTO pgjobs_gate_changes (gate)
SELECT unnest(%(gates)s::text[])
