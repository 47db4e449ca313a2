-- advance_sequence: move one sequence past a value, unless it is already past it.
--
-- name     text    the sequence
-- highest  bigint  a value that is in use
--
-- Returns whether it was moved.
SELECT pgjobs_advance_sequence(%(name)s::text::regclass, %(highest)s::bigint) AS is_moved
