-- observe/read_keys_of_jobs: read the tenant's key that is stored with each of some jobs.
--
-- ids  bigint[]  the jobs, finished or not
--
-- Returns `tenant_id` and `stored` for each distinct key.
-- Index   the primary keys
SELECT DISTINCT job.tenant_id,
    job.meta ->> 'tenant_key' AS stored
FROM (
    SELECT tenant_id, meta FROM jobs_active WHERE id = ANY (%(ids)s::bigint[])
    UNION ALL
    SELECT tenant_id, meta FROM @finished_rows(%(ids)s::bigint[])
) AS job
WHERE job.meta ? 'tenant_key'


-- observe/search_tenant_keys: look for the keys of some tenants in their newest jobs and their schedules.
--
-- tenants  bigint[]  the tenants' ids
-- most     int       examine this many unfinished jobs, because no index of theirs starts with the tenant
--
-- Returns `tenant_id` and `stored` for each distinct key that was found.
-- Index   jobs_completed_tenant, jobs_active_pkey
SELECT DISTINCT found.tenant_id,
    found.stored
FROM (
    SELECT asked.tenant_id, job.meta ->> 'tenant_key' AS stored
    FROM unnest(%(tenants)s::bigint[]) AS asked (tenant_id)
    CROSS JOIN LATERAL (
        SELECT jobs_completed.meta
        FROM jobs_completed
        WHERE jobs_completed.tenant_id = asked.tenant_id
            AND jobs_completed.tenant_id <> 0
        ORDER BY jobs_completed.id DESC
        LIMIT 3
    ) AS job
    UNION ALL
    SELECT job.tenant_id, job.meta ->> 'tenant_key'
    FROM (SELECT tenant_id, meta FROM jobs_active ORDER BY id DESC LIMIT %(most)s::integer) AS job
    WHERE job.tenant_id = ANY (%(tenants)s::bigint[])
    UNION ALL
    SELECT cron_schedules.tenant_id, cron_schedules.tenant_key
    FROM cron_schedules
    WHERE cron_schedules.tenant_id = ANY (%(tenants)s::bigint[])
) AS found
WHERE found.stored IS NOT NULL
