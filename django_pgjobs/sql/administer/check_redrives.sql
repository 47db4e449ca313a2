-- check_redrives: read what would keep redrive_jobs from bringing jobs back.
--
-- ids      bigint[]
-- aliases  jsonb     see names_of
--
-- Returns `id`, `is_erased`, `key` (equal for duplicates), `holder_id` and `is_superseded` of each dead or
-- cancelled job, in the order in which duplicates get their key.
-- Index   jobs_completed_pkey, in every partition
SELECT job.id,
    job.payload -> '$erased' IS NOT NULL AS is_erased,
    @key_gate(job.tenant_id, (@names_of(job.job_name, %(aliases)s::jsonb))[1], @contested_key(job)) AS key,
    @redrive_conflict(job, %(aliases)s::jsonb) AS holder_id,
    @successor_of(job) IS NOT NULL AS is_superseded
FROM jobs_completed AS job
WHERE job.id = ANY (%(ids)s::bigint[])
    AND job.status IN ('dead', 'cancelled')
ORDER BY job.id
