-- assign_positions: append newly inserted jobs to their groups.
--
-- ids  bigint[]  jobs without a group are ignored
--
-- Runs in the transaction that inserts the jobs. A trigger assigns their final positions at commit.
-- So the jobs of one transaction keep the order given here, and if one transaction has to wait for
-- another, its jobs come after the other's.
--
-- Returns nothing.
-- Locks   only the new rows.
-- Index   jobs_active_pkey
INSERT INTO job_places (gate, job_id)
SELECT job.gate,
    given.id
FROM unnest(%(ids)s::bigint[]) WITH ORDINALITY AS given (id, position)
CROSS JOIN LATERAL (
    SELECT @group_gate(jobs_active.tenant_id, jobs_active.group_key) AS gate
    FROM jobs_active
    WHERE jobs_active.id = given.id
        AND jobs_active.group_key IS NOT NULL
    LIMIT 1
) AS job
ORDER BY given.position
