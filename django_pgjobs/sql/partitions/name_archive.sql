-- name_archive: choose an unused name for a partition that is being detached.
--
-- partition_name  regclass  qualified and quoted
--
-- Returns one row with `name`, without a schema. It has a number if that day has been detached before.
SELECT names.name
FROM pg_class AS partition
CROSS JOIN generate_series(1, 1000) AS numbers (number)
CROSS JOIN LATERAL (
    SELECT concat(substr(partition.relname, 1, 48), '_archived', nullif(numbers.number, 1)) AS name
) AS names
WHERE partition.oid = %(partition_name)s::regclass
    AND NOT EXISTS (
        SELECT FROM pg_class AS other
        WHERE other.relnamespace = partition.relnamespace
            AND other.relname = names.name
    )
ORDER BY numbers.number
LIMIT 1
