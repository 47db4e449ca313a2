-- find_exhausted: find which of the given limits are exhausted.
--
-- gates  text[]  'limit NAME' or 'limit NAME/KEY'
--
-- Returns `gate` of each.
-- Index   limit_uses_pkey
SELECT named.gate
FROM unnest(%(gates)s::text[]) AS named (gate)
WHERE @exhausted_until(named.gate, statement_timestamp()) IS NOT NULL
