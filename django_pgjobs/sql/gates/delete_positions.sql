-- delete_positions: delete the positions of jobs in their groups.
--
-- ids  bigint[]  jobs without a group are ignored
--
-- A redriven job goes to the end of its group. Its old position, if not yet pruned, would count again.
--
-- Returns nothing.
-- Locks   job_places rows, until commit.
-- Index   jobs_active_pkey, job_places_pkey
DELETE FROM job_places
USING (
    SELECT jobs_active.id,
        @group_gate(jobs_active.tenant_id, jobs_active.group_key) AS gate
    FROM jobs_active
    WHERE jobs_active.id = ANY (%(ids)s::bigint[])
        AND jobs_active.group_key IS NOT NULL
) AS redriven
WHERE job_places.gate = redriven.gate
    AND job_places.job_id = redriven.id
