-- partitions/list_partition_keys: list the primary keys of the history partitions; none in an empty database.
--
-- Returns the `schema` and the `partition` of each, and the name of its `index`.
SELECT namespace.nspname::text AS schema,
    partition.relname::text AS partition,
    pg_constraint.conname::text AS index
FROM pg_inherits AS inherits
JOIN pg_class AS partition ON partition.oid = inherits.inhrelid
JOIN pg_namespace AS namespace ON namespace.oid = partition.relnamespace
JOIN pg_constraint ON pg_constraint.conrelid = partition.oid AND pg_constraint.contype = 'p'
WHERE inherits.inhparent IN (to_regclass('jobs_completed'), to_regclass('job_attempts'))


-- maintain/list_unwritten_tables: find the tables that a TRUNCATE can leave out, because their files are empty.
--
-- names  text[]  existing tables
--
-- The size also reveals rows that are uncommitted or hidden by row-level security.
--
-- Returns `name` of each, unless it takes part in a foreign key.
SELECT listed.name
FROM unnest(%(names)s::text[]) AS listed (name)
WHERE pg_relation_size(listed.name::regclass) = 0
    AND NOT EXISTS (
        SELECT FROM pg_partition_tree(listed.name::regclass) AS part
        WHERE pg_relation_size(part.relid) > 0
    )
    AND listed.name::regclass::oid <> ALL (ARRAY(
        SELECT unnest(ARRAY[conrelid, confrelid]) FROM pg_constraint WHERE contype = 'f'
    ))


-- observe/list_lagging_sequences: find the sequences that would produce values that rows already use.
--
-- Returns `name` of each.
SELECT lagging.name
FROM pgjobs_lagging_sequences() AS lagging


-- maintain/advance_sequences: move each sequence past the values that rows already use.
--
-- Needed after rows were copied without their sequences. Otherwise it changes nothing.
--
-- Returns `name` of each sequence that was moved.
SELECT pgjobs_advance_sequences() AS name


-- maintain/advance_sequence: move one sequence past a value, unless it is already past it.
--
-- name     text    the sequence
-- highest  bigint  a value that is in use
--
-- Returns whether it was moved.
SELECT pgjobs_advance_sequence(%(name)s::text::regclass, %(highest)s::bigint) AS is_moved
