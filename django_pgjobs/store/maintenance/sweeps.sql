-- maintain/claim_file_sweep: record that a sweep of the argument files begins, unless one began recently.
--
-- every  interval  the time between two sweeps
--
-- Returns one row if the caller is to sweep, and otherwise none.
-- Locks   the row of pgjobs_maintenance, until commit.
INSERT INTO pgjobs_maintenance AS state (files_swept_at)
VALUES (statement_timestamp())
ON CONFLICT (id) DO UPDATE
SET files_swept_at = excluded.files_swept_at
WHERE state.files_swept_at IS NULL
    -- A time that far ahead means that the clock was set back.
    OR state.files_swept_at NOT BETWEEN excluded.files_swept_at - %(every)s::interval
        AND excluded.files_swept_at + %(every)s::interval
RETURNING state.id
