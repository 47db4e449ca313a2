-- observe/read_schema: describe the objects in a schema, for comparison with another schema.
--
-- schema  text  the schema's name; it must be the only one in the search path
--
-- Partitions are left out, because they match their parent table. So are NOT NULL constraints, which only some
-- PostgreSQL versions list by name.
--
-- Returns `kind`, `name` and `definition` of each column, index, constraint, storage parameter,
-- trigger and function.
WITH tables AS (
    SELECT pg_class.oid AS id,
        pg_class.relname AS name,
        pg_class.reloptions AS options
    FROM pg_class
    WHERE pg_class.relnamespace = quote_ident(%(schema)s::text)::regnamespace
        AND pg_class.relkind IN ('r', 'p')
        AND NOT pg_class.relispartition
),
objects AS (
    SELECT 'column' AS kind,
        concat(tables.name, '.', pg_attribute.attname) AS name,
        concat_ws(
            ' ',
            format_type(pg_attribute.atttypid, pg_attribute.atttypmod),
            CASE WHEN pg_attribute.attnotnull THEN 'NOT NULL' END,
            pg_get_expr(pg_attrdef.adbin, pg_attrdef.adrelid)
        ) AS definition
    FROM tables
    INNER JOIN pg_attribute
        ON pg_attribute.attrelid = tables.id
            AND pg_attribute.attnum > 0
            AND NOT pg_attribute.attisdropped
    LEFT JOIN pg_attrdef
        ON pg_attrdef.adrelid = pg_attribute.attrelid
            AND pg_attrdef.adnum = pg_attribute.attnum
    UNION ALL
    SELECT 'index',
        pg_class.relname,
        pg_get_indexdef(pg_class.oid)
    FROM tables
    INNER JOIN pg_index ON pg_index.indrelid = tables.id
    INNER JOIN pg_class ON pg_class.oid = pg_index.indexrelid
    UNION ALL
    SELECT 'constraint',
        pg_constraint.conname,
        -- Omit redundant parentheses, which change when a dump is restored.
        pg_get_constraintdef(pg_constraint.oid, true)
    FROM tables
    INNER JOIN pg_constraint
        ON pg_constraint.conrelid = tables.id
            AND pg_constraint.contype IN ('c', 'f')
    UNION ALL
    SELECT 'parameter',
        concat(tables.name, '.', parameter.name),
        parameter.value
    FROM tables
    CROSS JOIN LATERAL (
        SELECT split_part(option, '=', 1) AS name,
            split_part(option, '=', 2) AS value
        FROM unnest(tables.options) AS option
        UNION ALL
        -- Include the default value, so that turning the parameter off also shows up as a difference.
        SELECT 'autovacuum_enabled',
            'true'
        WHERE NOT coalesce(tables.options::text LIKE '%%autovacuum_enabled%%', false)
    ) AS parameter
    UNION ALL
    SELECT 'trigger',
        pg_trigger.tgname,
        pg_get_triggerdef(pg_trigger.oid)
    FROM tables
    INNER JOIN pg_trigger
        ON pg_trigger.tgrelid = tables.id
            AND NOT pg_trigger.tgisinternal
    UNION ALL
    SELECT 'function',
        pg_proc.proname,
        -- A function's comments can change without a migration.
        regexp_replace(pg_proc.prosrc, '\n *-{2}[^\n]*', '', 'g')
    FROM pg_proc
    WHERE pg_proc.pronamespace = quote_ident(%(schema)s::text)::regnamespace
)
SELECT objects.kind,
    objects.name::text AS name,
    -- The server qualifies names with the schema, but returns a function's body as it was written.
    CASE
        WHEN objects.kind = 'function' THEN objects.definition
        -- A text literal stays as it is: a job's name may contain the name of the schema.
        ELSE regexp_replace(
            objects.definition,
            concat('(''[^'']*''::text)|', regexp_replace(quote_ident(%(schema)s::text), '\W', '\\\&', 'g'), '\.'),
            '\1',
            'g'
        )
    END AS definition
FROM objects
