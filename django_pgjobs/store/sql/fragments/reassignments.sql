-- Giving a job another tenant.

-- gate_in_tenant(gate, tenant): the gate of a group or key under another tenant. Any other gate is unchanged.
regexp_replace(@gate, '^(group|key|debounce) -?[0-9]+/', '\1 ' || @tenant || '/')

-- follow_tenant(table, ids, tenants): give the rows of each job in the array `ids` the tenant at the same index of `tenants`.
-- The subquery hides the array's length. A new partition has no statistics, and 100 ids would seem to match half of it.
UPDATE @table
SET tenant_id = (@tenants)[array_position(@ids, @table.job_id)]
WHERE @table.job_id = ANY ((SELECT @ids)::bigint[])
