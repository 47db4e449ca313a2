-- take_changes: delete up to `limit` records of gates that may have opened.
--
-- limit  int  at least 1
--
-- Returns `gate` of each; a gate may appear more than once.
-- Locks   pgjobs_gate_changes rows, SKIP LOCKED, until commit.
WITH taken AS MATERIALIZED (
    SELECT pgjobs_gate_changes.ctid
    FROM pgjobs_gate_changes
    LIMIT %(limit)s::integer
    FOR UPDATE SKIP LOCKED
)
DELETE FROM pgjobs_gate_changes
WHERE pgjobs_gate_changes.ctid = ANY (ARRAY(SELECT taken.ctid FROM taken))
RETURNING pgjobs_gate_changes.gate
