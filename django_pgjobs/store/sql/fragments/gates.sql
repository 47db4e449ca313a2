-- The names of gates. Their prefixes, such as @JOB_GATE, come from schema/gate_names.py.

-- group_gate(tenant, key): the gate of a tenant's group; null if the key is null.
(@GROUP_GATE || @tenant || '/' || @key)

-- parent_gate(edge): the gate of the job or batch that a row of job_dependencies waits for.
(CASE WHEN @edge.is_batch THEN @BATCH_GATE ELSE @JOB_GATE END || @edge.parent_id)

-- is_parent_gate(gate): whether a job that is blocked there waits for another job or a batch; false for null.
coalesce(starts_with(@gate, @JOB_GATE) OR starts_with(@gate, @BATCH_GATE), false)

-- parent_of_gate(gate): the id in the gate of a job or batch.
split_part(@gate, ' ', 2)::bigint

-- gate_prefix(gate): the prefix of a gate, which gives its kind.
(split_part(@gate, ' ', 1) || ' ')

-- gate_subject(gate): the rest of a gate, after its prefix.
substr(@gate, strpos(@gate, ' ') + 1)

-- end_of_gates(prefix): the upper bound for an index scan of one kind of gate.
-- Gates have the "C" collation, in which '!' follows the space that ends a prefix.
(rtrim(@prefix) || '!')

-- has_line(gate): true if a job is blocked at a gate, or else null. Not EXISTS, for which the planner may hash all blocked jobs.
(SELECT true FROM jobs_active WHERE jobs_active.held_by = @gate ORDER BY jobs_active.tenant_id LIMIT 1)
