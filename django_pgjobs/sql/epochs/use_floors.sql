-- use_floors: switch claims to the floors that write_floors has written.
--
-- generation  bigint
--
-- A separate statement that runs after write_floors has committed, because a sequence changes for all
-- readers at once, whatever their snapshot. The value never decreases.
--
-- Returns the `generation` that claims now read.
SELECT setval('jobs_floors', greatest(jobs_floors.last_value, %(generation)s::bigint)) AS generation
FROM jobs_floors
