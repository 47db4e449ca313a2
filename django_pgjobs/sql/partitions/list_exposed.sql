-- list_exposed: list the partitions of one history table that lack its row-level security.
--
-- table_name  regclass
--
-- Returns the quoted `name` of each.
SELECT exposed.name
FROM (@exposed_partitions()) AS exposed
WHERE exposed.parent = %(table_name)s::regclass
