-- list_held_tenants: list the tenants that are on hold for a move between shards.
--
-- Returns `tenant_id` and `age` of each hold.
SELECT hold.tenant_id,
    statement_timestamp() - hold.held_at AS age
FROM tenant_holds AS hold
ORDER BY hold.tenant_id
