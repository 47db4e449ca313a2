-- list_unwritten_tables: find the tables that a TRUNCATE can leave out, because their files are empty.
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
