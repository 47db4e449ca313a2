-- forget_positions: remove the places that jobs have in their groups.
--
-- ids  bigint[]  jobs without a group among them are left out
--
-- A redriven job goes to the end of its group. Until it is pruned, its old place would count again.
--
-- Returns nothing.
-- Locks   job_places rows, until commit.
-- Index   jobs_active_pkey, job_places_pkey
DELETE FROM job_places
USING (
    SELECT jobs_active.id,
        'group ' || jobs_active.tenant_id || '/' || jobs_active.group_key AS gate
    FROM jobs_active
    WHERE jobs_active.id = ANY (%(ids)s::bigint[])
        AND jobs_active.group_key IS NOT NULL
) AS redriven
WHERE job_places.gate = redriven.gate
    AND job_places.job_id = redriven.id
