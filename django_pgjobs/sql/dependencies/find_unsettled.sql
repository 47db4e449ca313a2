-- find_unsettled: find the jobs and batches whose dependents no worker is going to unblock.
--
-- gates  text[]    'job ID' or 'batch ID'
-- ids    bigint[]  the id in each gate
--
-- These still have blocked dependents or waiters, although the parent has finished or is not marked (see watch_jobs).
-- A row was locked, an open transaction is adding to the batch, or one of its outsiders is unfinished. The
-- caller should check again later.
--
-- Returns `gate` of each.
-- Index   jobs_active_lines, jobs_active_pkey, jobs_active_batch
SELECT named.gate
FROM unnest(%(gates)s::text[], %(ids)s::bigint[]) AS named (gate, id)
WHERE (@has_blocked_jobs(named.gate) OR (@waiters_of(named.id, LIMIT 1) LIMIT 1) IS NOT NULL)
    AND (SELECT @is_watched(parent) FROM jobs_active AS parent WHERE parent.id = named.id) IS NOT TRUE
    AND NOT @has_unfinished_member(named.id)
