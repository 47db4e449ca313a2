-- take_changes: delete up to `limit` records of gates that may have opened.
--
-- limit  int  at least 1
--
-- Returns `gate` of each; a gate may appear more than once.
-- Locks   pgjobs_gate_changes rows, SKIP LOCKED, until commit.
@prune(pgjobs_gate_changes, true)
RETURNING pgjobs_gate_changes.gate
