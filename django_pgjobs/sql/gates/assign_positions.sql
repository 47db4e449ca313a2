-- assign_positions: put jobs that were just written at the end of their groups.
--
-- ids  bigint[]  jobs without a group among them are left out
--
-- In the transaction that writes the jobs. When it commits, a trigger gives them their real places:
-- so those of one transaction keep the order given here, and of two transactions that wait for
-- one another, the one that goes first comes first.
--
-- Returns nothing.
-- Locks   only the new rows.
-- Index   jobs_active_pkey
INSERT INTO job_places (gate, job_id)
SELECT job.gate,
    given.id
FROM unnest(%(ids)s::bigint[]) WITH ORDINALITY AS given (id, position)
CROSS JOIN LATERAL (
    SELECT 'group ' || jobs_active.tenant_id || '/' || jobs_active.group_key AS gate
    FROM jobs_active
    WHERE jobs_active.id = given.id
        AND jobs_active.group_key IS NOT NULL
    LIMIT 1
) AS job
ORDER BY given.position
