-- advance_sequence: move one sequence past a value, unless it is there already.
--
-- name     text    of the sequence
-- highest  bigint  a value that is in use
--
-- Returns whether it was moved.
SELECT pgjobs_advance_sequence(%(name)s::text::regclass, %(highest)s::bigint) AS is_moved
