-- list_hidden_tables: list the tables in which row-level security may hide rows from this role.
--
-- tables  text[]  their names
--
-- Returns the `name` of each table that has no policy covering all rows, or has a restrictive one.
-- Locks   nothing.
SELECT class.relname::text AS name
FROM pg_class AS class
WHERE class.oid = ANY (ARRAY(SELECT to_regclass(given.name) FROM unnest(%(tables)s::text[]) AS given (name)))
    AND row_security_active(class.oid)
    AND (
        SELECT count(*) FILTER (WHERE policy.polpermissive AND policy.is_open) = 0
            OR count(*) FILTER (WHERE NOT policy.polpermissive AND NOT policy.is_open) > 0
        FROM (
            SELECT rule.polpermissive,
                rule.polcmd = '*' AND pg_get_expr(rule.polqual, rule.polrelid) = 'true' AS is_open
            FROM pg_policy AS rule
            WHERE rule.polrelid = class.oid
                AND EXISTS (
                    SELECT FROM unnest(rule.polroles) AS concerned (role)
                    WHERE concerned.role = 0
                        OR pg_has_role(concerned.role, 'USAGE')
                )
        ) AS policy
    )
ORDER BY class.relname
