-- Every property of the objects in the current schema, one per row, except the order of columns.
WITH relations AS (
    SELECT * FROM pg_class WHERE relnamespace = current_schema()::regnamespace AND relname !~ '^django_'
)
SELECT concat_ws(' ', relname, relkind, relpersistence, relreplident, relrowsecurity, relacl,
    ARRAY(SELECT unnest(reloptions) ORDER BY 1), pg_get_partkeydef(oid), pg_get_expr(relpartbound, oid), pg_get_indexdef(oid))
FROM relations
UNION ALL
SELECT concat_ws(' ', relname, attname, format_type(atttypid, atttypmod), attcollation::regcollation, attnotnull,
    attidentity, attgenerated, attstorage, attstattarget, pg_get_expr(adbin, adrelid),
    -- A server may keep options of its own there.
    ARRAY(SELECT one FROM unnest(attoptions) AS one WHERE NOT starts_with(one, 'pg_')))
FROM relations
JOIN pg_attribute ON attrelid = relations.oid AND attnum > 0 AND NOT attisdropped
LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
UNION ALL
SELECT concat_ws(' ', relname, conname, pg_get_constraintdef(pg_constraint.oid))
FROM relations
JOIN pg_constraint ON conrelid = relations.oid AND contype <> 'n'
UNION ALL
SELECT pg_get_triggerdef(pg_trigger.oid)
FROM relations
JOIN pg_trigger ON tgrelid = relations.oid AND NOT tgisinternal
UNION ALL
SELECT concat_ws(' ', relname, to_jsonb(pg_sequence) - 'seqrelid', pg_sequence_last_value(seqrelid))
FROM relations
JOIN pg_sequence ON seqrelid = relations.oid
UNION ALL
SELECT concat_ws(' ', enumtypid::regtype, array_agg(enumlabel ORDER BY enumsortorder))
FROM pg_enum
GROUP BY enumtypid
UNION ALL
-- A function's comments can change without a migration.
SELECT concat(regexp_replace(pg_get_functiondef(oid), '\n *--[^\n]*', '', 'g'), proacl)
FROM pg_proc
WHERE pronamespace = current_schema()::regnamespace
