-- list_missing_privileges: list the objects on which a role lacks a privilege that it needs.
--
-- role        text    its name, or null for the session's role
-- relations   text[]  the table or sequence of each privilege
-- privileges  text[]  each privilege, such as SELECT
-- columns     text[]  the column of each, or an empty string for the whole relation
-- functions   text[]  the functions that it must be able to call
--
-- Returns the `name` of each such object. Objects that don't exist are left out.
-- Locks   nothing.
SELECT needed.relation AS name
FROM unnest(%(relations)s::text[], %(privileges)s::text[], %(columns)s::text[]) AS needed (relation, privilege, field)
JOIN pg_class AS class ON class.oid = to_regclass(needed.relation)
LEFT JOIN pg_attribute AS field ON field.attrelid = class.oid AND field.attname = needed.field::name
WHERE NOT CASE
    WHEN class.relkind = 'S' THEN has_sequence_privilege(coalesce(%(role)s::text, current_user), class.oid, needed.privilege)
    WHEN needed.field = '' THEN has_table_privilege(coalesce(%(role)s::text, current_user), class.oid, needed.privilege)
    ELSE has_column_privilege(coalesce(%(role)s::text, current_user), class.oid, field.attnum, needed.privilege)
END
UNION
SELECT routine.proname || '()'
FROM pg_proc AS routine
JOIN pg_class AS jobs ON jobs.oid = to_regclass('jobs_active') AND jobs.relnamespace = routine.pronamespace
WHERE routine.proname = ANY (%(functions)s::text[])
    AND NOT has_function_privilege(coalesce(%(role)s::text, current_user), routine.oid, 'EXECUTE')
ORDER BY name
